"""``millstream topic trim`` says what it deletes, and which brokers still have the bytes."""

import json
import shlex
from itertools import count

import pytest

import millstream
from millstream import Admin, NewTopic, Producer
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.admin import offsets
from millstream_server.broker.monitoring.own_usage import OwnUsage
from millstream_server.cli.admin import gateway
from millstream_server.cli.commands.topics import trim
from millstream_server.cli.main import main
from millstream_server.storage.log.segment_trim import SegmentTrimmer
from millstream_server.testing import Cluster
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

NAMES = (f"t{number}" for number in count())


class Topic:
    """Three partitions, of which only partition 1 has records."""

    def __init__(self, cluster, capsys, replicas=1):
        self.name, self._cluster, self._capsys = next(NAMES), cluster, capsys
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(self.name, 3, replicas)])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for _ in range(10):
                producer.send(self.name, b"line", partition=1)
        self.await_leaders()

    def await_leaders(self):
        wait_until(lambda: self.column("highWatermark") == [0, 10, 0])

    def run(self, line):
        self._capsys.readouterr()
        options = ["-b", self._cluster.bootstrap_servers, "--timeout", "60s"]
        return main(["topic", *line.split(), self.name, *options]), *self._capsys.readouterr()

    def column(self, field):
        (described,) = json.loads(self.run("describe --format json")[1])
        return [partition.get(field) for partition in described["partitions"]]


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running:
        yield running


@pytest.fixture
def topic(cluster, capsys, monkeypatch):
    monkeypatch.setattr(trim, "_REMOVAL_S", 0)
    return Topic(cluster, capsys)


@pytest.mark.parametrize("option", ["-y", "--dry-run"])
def test_an_offset_beyond_any_partition_deletes_nothing(topic, option):
    code, _, err = topic.run(f"trim -o 4 {option}")
    assert code == 75
    assert "partition 0 (0), partition 2 (0); nothing was deleted" in err
    assert "`-p 1`" in err
    assert topic.column("logStartOffset") == [0, 0, 0]


def test_the_position_of_a_group_is_a_usage_error(topic):
    assert topic.run("trim -o stored -y")[0] == 2


def test_the_prompt_the_dry_run_and_the_result_count_records(topic, monkeypatch):
    monkeypatch.setattr(trim, "_REMOVAL_S", 60)
    amount = f"7 records from partition 1 of {topic.name}"
    assert f"Permanently delete {amount}, and keep 3?" in topic.run("trim -o -3")[2]
    assert f"would delete {amount}" in topic.run("trim -o -3 --dry-run")[2]
    code, out, err = topic.run("trim -o -3 -y")
    assert (code, out.splitlines()[2].split()) == (0, [topic.name, "1", "7"])
    assert f"deleted {amount}" in err
    assert "have left the files of all replicas" in err
    assert topic.column("deletedRecordsStoredOn") == [[], [], []]


def test_a_trim_by_time_names_the_search_that_counts_remaining_older_records(
    topic, cluster, capsys
):
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for partition in (0, 1, 1):
            producer.send(topic.name, b"old", partition=partition, timestamp_ms=1_000)
    warning = "older records that follow it remain"
    assert warning in topic.run("trim -o @-30d --dry-run")[2]
    assert warning not in topic.run("trim -o @-30d -p 0 --dry-run")[2]
    assert warning not in topic.run("trim -o -1 --dry-run")[2]
    _, *search = shlex.split(topic.run("trim -o @-30d -y")[2].split("`")[1])
    assert main([*search, "-b", cluster.bootstrap_servers]) == 0
    assert capsys.readouterr().out.strip() == "2"


def test_a_partial_failure_says_what_was_deleted_even_if_quiet(topic, monkeypatch):
    async def until_deleted(context, replica, *_):
        if replica.state.number == 2:
            raise ServiceError(Reason.NOT_LEADER, "the leader has changed")

    monkeypatch.setattr(offsets, "until_deleted", until_deleted)
    code, _, err = topic.run("trim -o end -y -q")
    assert code
    assert "deleted 10 records from partition 1" in err
    assert "trimming partition 2 failed, but may have deleted records there" in err


def test_a_partition_whose_time_lookup_fails_keeps_its_records(topic, monkeypatch):
    monkeypatch.setattr(gateway, "offsets_at", lambda *_: {(topic.name, 0): None})
    code, _, err = topic.run("trim -o @-7d -y")
    assert code == 1
    assert "cannot trim partitions 1, 2" in err
    assert topic.column("logStartOffset") == [0, 0, 0]


def test_a_broker_that_cannot_rewrite_its_file_is_named_until_it_has(topic, monkeypatch):
    warning = "deleted records of partition 1 are still in the files of broker"
    with monkeypatch.context() as patch:
        patch.setattr(SegmentTrimmer, "step", lambda *_: None)
        code, _, err = topic.run("trim -o -3 -y -q")
        assert code == 0
        assert warning in err
        assert warning in topic.run("describe")[2]
    wait_until(lambda: warning not in topic.run("describe")[2])


def test_a_broker_that_does_not_report_its_files_is_named(topic, monkeypatch):
    async def skip(*_):
        pass

    monkeypatch.setattr(OwnUsage, "_inspect_files", skip)
    assert "may still be in the files of broker" in topic.run("trim -o -3 -y")[2]


def test_a_trim_that_cannot_be_checked_succeeds_with_a_warning(topic, monkeypatch):
    def reject(*_, **__):
        raise millstream.PermissionDeniedError("rejected")

    monkeypatch.setattr(Admin, "describe_topic_usage", reject)
    code, _, err = topic.run("trim -o -3 -y")
    assert code == 0
    assert "cannot check that the records have left" in err


def test_a_stopped_broker_is_named_until_it_has_removed_the_records(capsys):
    with Cluster(brokers=3) as cluster:
        topic = Topic(cluster, capsys, replicas=3)
        follower = topic.column("replicaIds")[1][-1]
        cluster.stop(follower)
        topic.await_leaders()
        wait_until(lambda: follower not in topic.column("inSyncReplicaIds")[1])
        code, _, err = topic.run("trim -o 4 -p 1 -y")
        assert code == 0
        assert f"may still be in the files of broker {follower}" in err
        assert follower in topic.column("deletedRecordsUnknownOn")[1]
        cluster.restart(follower)
        wait_until(lambda: "deleted records" not in topic.run("describe")[2])
