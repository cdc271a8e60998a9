"""A node with every feature that expires something, whose wall clock jumps."""

import os
import time
from contextlib import ExitStack

import pytest

from millstream import (
    Admin,
    AlertRule,
    InvalidRequestError,
    NewTopic,
    OffsetSpec,
    Producer,
    QueueConsumer,
    TopicPartition,
)
from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.metadata import timekeeper
from millstream_server.runtime.system.production import SystemClock
from tests.waiting import wait_until

DAY_S = 86_400
YEAR_S = 365 * DAY_S


class Server:
    """The clients keep the right time."""

    def __init__(self, folder, monkeypatch, stack, /, **settings):
        self.error_s = 0
        monkeypatch.setattr(
            SystemClock, "wall_ms", lambda _: int((time.time() + self.error_s) * 1000)
        )
        cluster = stack.enter_context(
            Cluster(
                broker_heartbeat_interval_ms=100,
                archive_url=f"file://{folder}",
                archive_upload_ms=100,
                backup_interval_ms=0,
                log_seal_ms=100,
                log_seal_niceness=0,
                alerts_interval_ms=1000,
                offsets_retention_minutes=7 * 24 * 60,
                **settings,
            )
        )
        self.connect(cluster, stack)
        self.admin.create_topics([NewTopic("brief", 1, configs={"retention.ms": "200"})])

    def connect(self, cluster, stack):
        self.cluster = cluster
        self.address = {"bootstrap_servers": self.cluster.bootstrap_servers}
        self.admin = stack.enter_context(Admin(**self.address))
        self.producer = stack.enter_context(Producer(**self.address))

    def findings(self):
        findings = self.admin.describe_health().findings
        return {finding.code: finding for finding in findings if "CLOCK" in finding.code}

    def set_clock(self, error_s):
        self.error_s = error_s
        wait_until(lambda: ("CLOCK_JUMPED" in self.findings()) == bool(error_s))

    def write(self, *topics):
        """The timestamp is old, so only the append time protects the record."""
        for topic in topics:
            self.producer.send_and_wait(topic, b"line", partition=0, timestamp_ms=1)

    def count(self, topic):
        place = TopicPartition(topic, 0)
        start, end = (
            self.admin.list_offsets({place: spec})[place].offset
            for spec in (OffsetSpec.earliest(), OffsetSpec.latest())
        )
        return end - start

    def let_retention_run(self):
        """This also shows that deletion advances with the time that really passes."""
        self.write("brief")
        wait_until(lambda: not self.count("brief"))

    def run(self, line):
        assert main([*line.split(), "-b", self.cluster.bootstrap_servers]) == 0


@pytest.fixture
def server(tmp_path, monkeypatch):
    with ExitStack() as stack:
        yield Server(tmp_path, monkeypatch, stack)


@pytest.mark.parametrize("error_s", [YEAR_S, -YEAR_S])
def test_records_offsets_and_backups_expire_by_their_real_ages(server, tmp_path, error_s):
    admin = server.admin

    def store(name):
        server.write(name, f"logs.{name}", f"deleted-{name}")
        admin.alter_group_offsets(name, {TopicPartition(name, 0): 1})
        wait_until(
            lambda: admin.describe_topic_usage([f"logs.{name}"]).topics[0].archive.size_bytes
        )
        server.run("backup")
        admin.delete_topics([f"deleted-{name}"])
        server.run("backup")

    def remaining():
        server.let_retention_run()
        server.run("backup")
        return (
            sum(map(server.count, ("before", "during", "logs.before", "logs.during"))),
            len(admin.list_groups()),
            len(admin.describe_backups().deleted_topics),
        )

    store("before")
    server.set_clock(error_s)
    store("during")
    assert remaining() == (4, 2, 2)
    server.set_clock(0)
    assert server.findings()["CLOCK_CORRECTED"].status == "OK"
    server.run("cluster health")
    assert main(["backup", "verify", str(tmp_path)]) == 0
    server.cluster.advance(6 * DAY_S)
    assert remaining() == (4, 2, 2)
    server.cluster.advance(2 * DAY_S)
    wait_until(lambda: remaining() == (0, 0, 0))


def test_a_long_downtime_counts_only_after_the_command_that_health_names(server, capsys):
    server.write("before")
    server.cluster.stop(1)
    server.error_s = 30 * DAY_S
    server.cluster.restart(1)
    server.write("during")
    finding = server.findings()["CLOCK_JUMPED"]
    assert finding.status == "WARNING"
    assert "30d ahead" in finding.text
    assert "`millstream cluster accept-clock`" in finding.text
    server.run("cluster accept-clock --dry-run")
    assert "30d older" in capsys.readouterr().err
    with pytest.raises(InvalidRequestError, match="jumped again"):
        server.admin.accept_clock(expected_jump_ms=1)
    server.let_retention_run()
    assert server.count("before") == 1

    server.run("cluster accept-clock --yes")
    wait_until(lambda: not server.count("before"))
    assert (server.count("during"), server.findings()) == (1, {})


@pytest.mark.parametrize("is_accepted", [False, True])
def test_a_jump_neither_hastens_nor_strands_delayed_jobs(server, capsys, is_accepted):
    def send(value, delay_s):
        now_ms = SystemClock().wall_ms()
        headers = [("millstream-not-before", b"%d" % (now_ms + delay_s * 1000))]
        server.producer.send_and_wait("jobs", value, headers=headers, timestamp_ms=now_ms)

    def expect(value):
        (job,) = wait_until(lambda: queue.receive(10, timeout=0.2))
        assert job.value == value
        job.accept()

    server.admin.create_topics([NewTopic("jobs", 1, configs={"retention.ms": "-1"})])
    send(b"before", 3600)
    with QueueConsumer("jobs", group="workers", **server.address) as queue:
        server.set_clock(YEAR_S)
        send(b"during", DAY_S)
        server.producer.send("jobs", b"right clock", delay=0.3)
        expect(b"right clock")
        if is_accepted:
            assert "accept-clock --keep-ages`" in server.findings()["CLOCK_JUMPED"].text
            server.run("cluster accept-clock --yes")
            assert "is set for jobs: raise it first" in capsys.readouterr().err
        else:
            server.set_clock(0)
            server.cluster.advance(3600)
        expect(b"before")
        send(b"soon", 0.3)
        expect(b"soon")
        server.cluster.advance(DAY_S)
        expect(b"during")


def test_a_backup_from_a_wrong_time_is_restored_with_its_real_ages(server, tmp_path):
    server.set_clock(-YEAR_S)
    server.write("behind")
    server.set_clock(YEAR_S)
    wait_until(lambda: "ahead" in server.findings()["CLOCK_JUMPED"].text)
    server.run("backup")
    server.error_s = 0
    with ExitStack() as stack:
        server.connect(stack.enter_context(Cluster(restore_from=tmp_path.as_uri())), stack)
        wait_until(lambda: server.count("behind"))
        server.let_retention_run()
        assert server.count("behind") == 1
        server.cluster.advance(8 * DAY_S)
        wait_until(lambda: not server.count("behind"))


def test_a_mute_keeps_its_duration(server):
    server.write("logs")
    server.admin.create_alert(AlertRule("errors", ["logs"], "level=error", above=0))
    server.set_clock(YEAR_S)
    server.run("alert mute errors --for 1d")
    server.set_clock(0)
    (alert,) = server.admin.list_alerts()
    assert round((alert.muted_until_ms / 1000 - time.time()) / DAY_S) == 1


@pytest.mark.parametrize("error_s", [YEAR_S, -YEAR_S])
def test_a_single_line_fires_a_rule_during_and_after_a_jump(server, error_s):
    server.write("logs")
    server.admin.create_alert(
        AlertRule("errors", ["logs"], "level=error", above=0, group_by=["sender"])
    )

    def fire(sender, **options):
        server.producer.send_and_wait("logs", f"level=error sender={sender}", **options)
        wait_until(lambda: sender in str(server.admin.list_alerts()), sender, pause_s=0.1)

    fire("before_jump")
    server.set_clock(error_s)
    fire("wrong_clock", timestamp_ms=SystemClock().wall_ms())
    fire("right_clock")
    server.set_clock(0)
    fire("after_jump")
    if error_s > 0:  # The jump back resolves the alerts that began later.
        assert "wrong_clock" not in str(server.admin.list_alerts())


def test_a_wrong_clock_at_the_first_starts_after_an_upgrade_deletes_nothing(tmp_path, monkeypatch):
    settings = {"folder": tmp_path / "data"}
    (tmp_path / "archive").mkdir()
    with monkeypatch.context() as without_time, ExitStack() as stack:
        without_time.setattr(timekeeper, "observe", lambda *_: None)
        server = Server(tmp_path / "archive", monkeypatch, stack, **settings)
        server.write("before")
        server.cluster.stop(1)
        server.error_s = YEAR_S
        server.cluster.restart(1)
    (marker,) = tmp_path.glob("data/*/clock-distrusted")
    # The file system's clock is wrong too.
    os.utime(marker.with_name("log"), (0, time.time() + YEAR_S))
    with ExitStack() as stack:
        upgraded = Cluster(archive_url=f"file://{tmp_path}/archive", **settings)
        server.connect(stack.enter_context(upgraded), stack)
        server.let_retention_run()
        assert server.count("before") == 1
        assert "`millstream cluster accept-clock`" in server.findings()["CLOCK_JUMPED"].text
        server.admin.accept_clock()
        wait_until(lambda: not server.count("before"))
    assert not marker.exists()
