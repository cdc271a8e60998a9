"""``consume -e`` reaches the end of a log whose last offsets have no record."""

import pytest

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.waiting import wait_until

COMPACTED = {
    "cleanup.policy": "compact",
    "segment.ms": "1000",
    "delete.retention.ms": "100",
    "min.cleanable.dirty.ratio": "0",
}


@pytest.fixture(scope="module")
def servers():
    """A cluster with the topic "state": offset 0 has the record "kept", 1 and 2 have none."""
    with Cluster(config={"log.cleaner.backoff.ms": 100}) as cluster:
        options = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**options) as admin, Producer(**options) as producer:
            admin.create_topics([NewTopic("state", configs=COMPACTED)])
            for key, value in (("a", "kept"), ("b", "deleted"), ("b", None)):
                producer.send_and_wait("state", value, key=key)

        def compacted():
            cluster.advance(60)
            with Consumer("state", auto_offset_reset="earliest", **options) as consumer:
                records = consumer.consume(10, 0.2)
                done = records and consumer.position(TopicPartition("state", 0)) == 3
                return done and len(records) == 1

        wait_until(compacted)
        yield cluster.bootstrap_servers


@pytest.mark.parametrize(
    ("words", "expected"),
    [(["-e"], "kept\n"), (["-e", "-o", "1"], ""), (["--last", "3"], "kept\n")],
    ids=["from the start", "from a removed offset", "last"],
)
def test_reading_stops_after_a_compacted_tail(servers, capsys, words, expected):
    assert main(["consume", "state", *words, "-b", servers]) == 0
    assert capsys.readouterr().out == expected


def test_a_member_commits_a_compacted_tail(servers, capsys):
    assert main(["consume", "state", "-e", "-g", "g", "-b", servers]) == 0
    assert capsys.readouterr().out == "kept\n"
    with Consumer(bootstrap_servers=servers, group_id="g") as consumer:
        assert consumer.committed(TopicPartition("state", 0)) == 3


def test_a_dry_run_reads_from_the_committed_offsets_and_commits_nothing(servers, capsys):
    with Producer(bootstrap_servers=servers) as producer:
        producer.send_many("previewed", ["a", "b", "c"]).result()
    command = ["consume", "previewed", "-g", "preview", "-b", servers]
    assert main([*command, "-n", "1"]) == 0
    assert capsys.readouterr().out == "a\n"
    for options in (["--dry-run"], ["--dry-run", "-X", "enable.auto.commit=true"], []):
        assert main([*command, "-e", *options]) == 0
        assert capsys.readouterr().out == "b\nc\n"


def test_a_member_stops_when_all_its_unread_records_were_deleted(servers, capsys, caplog):
    with Producer(bootstrap_servers=servers) as producer:
        producer.send_many("trimmed", ["a", "b", "c"]).result()
    assert main(["consume", "trimmed", "-n", "1", "-g", "slow", "-b", servers]) == 0
    with Admin(bootstrap_servers=servers) as admin:
        admin.delete_records({TopicPartition("trimmed", 0): None})
    assert main(["consume", "trimmed", "-e", "-g", "slow", "-b", servers]) == 0
    assert capsys.readouterr().out == "a\n"
    assert "the offsets 1 to 2 were deleted" in caplog.text


def test_a_group_that_starts_at_the_end_reads_what_arrives_between_its_runs(servers, capsys):
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        admin.create_topics([NewTopic("periodic", 2)])
        producer.send_and_wait("periodic", "old", partition=0)
        command = ["consume", "periodic", "-g", "cron", "-o", "end", "-e", "-b", servers]
        assert main([*command, "--dry-run"]) == 0
        assert not admin.list_group_offsets("cron")
        assert main(command) == 0
        for number in range(2):
            producer.send_and_wait("periodic", "new", partition=number)
    assert main(command) == 0
    assert capsys.readouterr().out == "new\nnew\n"
