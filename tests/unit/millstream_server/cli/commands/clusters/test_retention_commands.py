"""A lower default retention deletes nothing until it is confirmed, and commands say what goes."""

import io
import logging
import sys
import time
from contextlib import contextmanager

import pytest
import structlog
from confluent_kafka.admin import AdminClient, ConfigResource
from structlog.testing import capture_logs

from millstream import Admin, InvalidConfigError, NewTopic, OffsetSpec, Producer, TopicPartition
from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.cluster.health_rules import ClusterFacts, RetentionFacts, find_problems
from millstream_server.runtime.system.production import SystemClock
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

DAY_MS = 86_400_000
LOGS = TopicPartition("logs", 0)
# Once sealed, the records of these tests would fit within any size limit.
UNSEALED = NewTopic("logs", 1, configs={"seal.enable": "false"})


class Operator:
    """Starts clusters in one folder, and runs commands against the current one."""

    def __init__(self, folder, capsys):
        self._folder, self._capsys = folder, capsys

    @contextmanager
    def started(self, brokers=1, **settings):
        settings = {"broker_heartbeat_interval_ms": 100, **settings}
        with (
            Cluster(brokers, folder=self._folder, **settings) as self.cluster,
            Admin(bootstrap_servers=self.cluster.bootstrap_servers) as self.admin,
        ):
            yield

    def run(self, line, exit_code=0):
        self._capsys.readouterr()
        code = main([*line.split(), "-b", self.cluster.bootstrap_servers])
        printed = "".join(self._capsys.readouterr())
        assert exit_code in (code, None), printed
        return printed

    def write(self, topic="logs", count=10, value=b"line"):
        with Producer(
            bootstrap_servers=self.cluster.bootstrap_servers, compression_type="none"
        ) as producer:
            for _ in range(count):
                producer.send_and_wait(topic, value, partition=0, timestamp_ms=1)

    def write_long_ago(self, age_ms, **settings):
        """Write ten records and a committed offset, in a cluster whose clock is behind."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(SystemClock, "wall_ms", lambda _: int(time.time() * 1000) - age_ms)
            with self.started(**settings):
                self.write()
                self.admin.alter_group_offsets("archiver", {LOGS: 1})

    def start_offset(self, partition=LOGS):
        return self.admin.list_offsets({partition: OffsetSpec.earliest()})[partition].offset

    def await_retention_check(self):
        """Wait until retention has emptied another topic."""
        self.admin.create_topics([NewTopic("brief", 1, configs={"retention.ms": 0})])
        self.write("brief", 1)
        wait_until(lambda: self.start_offset(TopicPartition("brief", 0)), "a retention check")
        self.admin.delete_topics(["brief"])

    def await_warning(self, text):
        wait_until(lambda: text in self.run("health", exit_code=None), text)

    def described(self, key="retention.ms"):
        return int(self.admin.describe_configs(["logs"])["logs"][key].value)


@pytest.fixture
def logged():
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    with capture_logs() as lines:
        yield lines


@pytest.fixture
def operator(tmp_path, capsys, logged):
    return Operator(tmp_path, capsys)


def test_forgotten_settings_delete_nothing_until_they_are_confirmed(operator, logged):
    operator.write_long_ago(
        30 * DAY_MS, log_retention_ms=90 * DAY_MS, offsets_retention_minutes=90 * 24 * 60
    )
    with operator.started():
        operator.admin.accept_clock()  # Nothing can verify a downtime of 30 days.
        operator.await_warning("(7d instead of 90d): set log.retention.ms=7776000000")
        assert "`millstream cluster confirm-retention` to delete" in operator.run("cluster health")
        (warning,) = [line for line in logged if line.get("setting") == "log.retention.ms"]
        assert "`millstream cluster confirm-retention`" in warning["action"]
        assert "about 10 records" in operator.run("cluster confirm-retention --dry-run")
        assert "--yes" in operator.run("cluster confirm-retention", exit_code=1)
        operator.await_retention_check()
        assert (operator.start_offset(), operator.described()) == (0, 90 * DAY_MS)
        assert operator.admin.list_group_offsets("archiver")
        kafka = AdminClient({"bootstrap.servers": operator.cluster.kafka_bootstrap})
        for *resource, key in (
            ("topic", "logs", "retention.ms"),
            ("broker", "1", "log.retention.ms"),
        ):
            (described,) = kafka.describe_configs([ConfigResource(*resource)]).values()
            assert int(described.result(30)[key].value) == 90 * DAY_MS

        operator.run("cluster confirm-retention --yes")
        wait_until(lambda: operator.start_offset() == 10, "the deletion")
        wait_until(lambda: not operator.admin.list_group_offsets("archiver"), "the expiry")
        assert operator.described() == 7 * DAY_MS
        assert "no lower default" in operator.run("cluster confirm-retention")


def test_a_program_confirms_a_default_with_a_unit(operator):
    with operator.started(log_retention_ms=90 * DAY_MS):
        operator.write(count=1)
    with operator.started(log_retention_ms=DAY_MS):
        operator.await_warning("1d instead of 90d")
        with pytest.raises(InvalidConfigError, match="'soon' is not a valid value"):
            operator.admin.confirm_retention({"log.retention.ms": "soon"})
        operator.admin.confirm_retention({"log.retention.ms": "1d"})
        wait_until(lambda: operator.described() == DAY_MS, "the lower default")


def test_a_new_broker_applies_the_size_limit_that_the_cluster_remembers(operator):
    with operator.started(2):
        operator.admin.create_topics([UNSEALED])
        operator.write()
    with operator.started(3, log_retention_bytes=1):
        operator.admin.alter_partition_reassignments({LOGS: [4]})
        wait_until(lambda: operator.cluster.leader("logs") == 4, "the reassignment")
        operator.write(count=5, value=bytes(500_000))
        operator.await_warning("nodes 2, 3 and 4 have a lower default retention")
        operator.await_retention_check()
        assert (operator.start_offset(), operator.described("retention.bytes")) == (0, -1)
        operator.run("cluster confirm-retention --yes")
        wait_until(operator.start_offset, "the deletion")


def test_health_names_the_broker_whose_value_differs():
    retention = [RetentionFacts("log.retention.ms", 90, {1: 90, 2: 7, 3: 90})]
    finding = find_problems(ClusterFacts([], [], True, True, [], {}, retention=retention))[-1]
    assert (finding.node_ids, finding.advisory) == ((2,), True)
    assert "set log.retention.ms=90, or lower it on nodes 1 and 3 too" in finding.text


def test_lowering_the_retention_of_a_topic_says_how_much_it_deletes(operator):
    with operator.started():
        operator.admin.create_topics([UNSEALED])
        operator.write(value=bytes(500_000))
        operator.cluster.advance(3600)
        alter = "topic alter-config logs"
        assert "delete" not in operator.run(f"{alter} -s retention.ms=-1")
        assert "will delete nothing (all records" in operator.run(f"{alter} -d retention.ms")
        printed = operator.run(f"{alter} -s retention.ms=1000 --dry-run")
        assert "would delete about 10 records (5.0 MB)" in printed
        printed = operator.run(f"{alter} -s retention.bytes=2000000 --yes")
        assert "will delete about 6 records (3.0 MB)" in printed
        wait_until(lambda: operator.start_offset() == 6, "the deletion")


@pytest.mark.parametrize(
    "command", ["topic alter-config logs -s retention.ms={value}", "cluster apply {file}"]
)
def test_deleting_records_needs_a_confirmation(operator, tmp_path, monkeypatch, command):
    def change(value, answer="", options="", exit_code=0):
        file = tmp_path / "declaration"
        file.write_text(f"topics: [{{name: logs, settings: {{retention.ms: {value}}}}}]")
        monkeypatch.setattr(sys, "stdin", io.StringIO(answer))
        monkeypatch.setattr(sys.stdin, "isatty", lambda: bool(answer))
        printed = operator.run(f"{command.format(value=value, file=file)} {options}", exit_code)
        assert ("[y/N]" in printed) == bool(answer)
        return printed

    with operator.started():
        for consent in ({"answer": "y\n"}, {"options": "--yes"}):
            operator.write()
            change(DAY_MS)
            operator.write()
            operator.cluster.advance(1)
            change(90, options="--dry-run")
            assert "logs: retention would delete about" in change(90, "n\n", exit_code=1)
            printed = change(90, options="-q", exit_code=1)
            assert "logs: retention would delete about" in printed
            assert "pass --yes" in printed
            assert operator.described() == DAY_MS
            change(90, **consent)
            assert operator.described() == 90
            operator.write()
            change(90)  # It is unchanged.
        assert "warning" not in change("30s", options="--dry-run")
        change("90d")
        assert operator.described() == 90 * DAY_MS
        assert "30d for a month" in change("3M", exit_code=67)


def test_a_tiny_limit_without_a_unit_gets_a_warning_and_a_question(operator, monkeypatch):
    alter = "topic alter-config logs -s"
    with operator.started():
        operator.admin.create_topics([UNSEALED])
        assert "retention.bytes=50GB" in operator.run(f"{alter} retention.bytes=50 --dry-run")
        assert "warning" not in operator.run(f"{alter} retention.ms=30s --dry-run")
        with monkeypatch.context() as terminal:
            terminal.setattr(sys, "stdin", io.StringIO("n\n"))
            terminal.setattr(sys.stdin, "isatty", lambda: True)
            assert "retention.ms=30d" in operator.run(f"{alter} retention.ms=30", exit_code=1)
        assert "pass --yes" in operator.run(f"{alter} retention.ms=30", exit_code=1)
        assert operator.described() != 30
        assert "retention.ms=30d" in operator.run(f"{alter} retention.ms=30 -q --yes")
        assert operator.described() == 30


@pytest.mark.parametrize(
    "command",
    ["topic create {name} -c retention.ms={value} --if-not-exists", "cluster apply {file}"],
)
def test_a_new_topic_with_a_tiny_limit_needs_a_unit_or_a_confirmation(operator, tmp_path, command):
    def create(name, value, options="", exit_code=0):
        file = tmp_path / "declaration"
        file.write_text(f"topics: [{{name: {name}, settings: {{retention.ms: {value}}}}}]")
        words = command.format(name=name, value=value, file=file)
        return operator.run(f"{words} {options}", exit_code)

    with operator.started():
        assert "retention.ms=30d" in create("bare", 30, "--dry-run")
        printed = create("bare", 30, "-q", exit_code=1)
        assert "retention.ms=30d" in printed
        assert "pass --yes" in printed
        assert "bare" not in operator.run("topic list")
        create("bare", 30, "--yes")
        assert "add a unit" not in create("bare", 30)
        assert "add a unit" not in create("brief", "30s")


def test_a_terminal_is_asked_before_compaction_unseals_a_topic(operator, tmp_path, monkeypatch):
    file = tmp_path / "declaration"
    file.write_text("topics: [{name: logs, settings: {cleanup.policy: compact}}]")
    alter = "topic alter-config logs -s cleanup.policy=compact,delete -s retention.bytes=1000000"
    monkeypatch.setattr(sys, "stdin", io.StringIO("n\nn\ny\n"))
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    with operator.started(**SEAL_AT_ONCE):
        operator.admin.create_topics([NewTopic("logs", 1)])
        assert "unseals" not in operator.run(f"{alter} --dry-run")
        operator.write(value=b"x" * 200_000)
        wait_until_sealed(operator.cluster.bootstrap_servers, "logs")
        printed = operator.run(f"{alter} --dry-run")
        assert "to about 2.0 MB; after up to 30 minutes, any retention.bytes deletes" in printed
        assert "delete nothing" not in printed
        assert "Change the settings? [y/N]" in operator.run(alter, exit_code=1)
        printed = operator.run(f"cluster apply {file}", exit_code=1)
        assert "logs: compaction unseals" in printed
        assert "retention.bytes" not in printed
        assert "compact" not in operator.run("topic describe logs")
        operator.run(alter)
        assert "compact" in operator.run("topic describe logs")
        assert "unseals" not in operator.run(f"{alter} --dry-run")


def test_a_script_must_confirm_that_keys_move(operator, tmp_path):
    file = tmp_path / "declaration"
    file.write_text("topics: [{name: logs, settings: {key.partitioner: crc32}}]")
    with operator.started():
        operator.admin.create_topics([NewTopic("logs", 2)])
        for command in (
            "topic alter-config logs -s key.partitioner=crc32",
            f"cluster apply {file}",
        ):
            assert "most keys to other partitions" in operator.run(command, exit_code=1)
        operator.run(f"cluster apply {file} --yes")
        operator.run(f"cluster apply {file}")


def test_health_mentions_deletions_by_the_disk_limit_without_a_warning(operator):
    with operator.started(log_retention_disk_bytes=2_000_000):
        operator.admin.create_topics([UNSEALED])
        assert "enforcing" not in operator.run("cluster health")
        operator.write(value=bytes(500_000))
        wait_until(lambda: "enforcing the disk limit" in operator.run("cluster health"), "the note")
        note = operator.admin.describe_health().findings[-1]
        assert (note.code, note.status, note.advisory) == ("LIMIT_DELETED_RECORDS", "OK", True)
