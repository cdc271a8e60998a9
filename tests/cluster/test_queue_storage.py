"""Queues read every form in which a log stores its records, and pass every kind of gap."""

import time
from contextlib import closing

import pytest

from millstream import Policy, Producer
from tests.cluster.erasing import SECRET
from tests.cluster.queue_member import GIVE_BACK, REJECT, RELEASE, QueueMember, not_before
from tests.cluster.restored import command
from tests.fakes.mixed_log import EVERYTHING, STABLE, UNSTABLE, mixed_log
from tests.fakes.varied_log import seal_topic, write_varied_log
from tests.kafka.clients.client import Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.native import Native
from tests.kafka.single_node import single_node
from tests.tiered_topics import archive_settings
from tests.waiting import wait_until

UNSEALED = {"seal.enable": "false"}
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "0"}
LONG_LOCKS = {"share.record.lock.duration.ms": "60000"}


@pytest.fixture(scope="module")
def native(tmp_path_factory):
    settings = archive_settings(tmp_path_factory.mktemp("archive"))
    settings["log.cleaner.backoff.ms"] = "100"
    with (
        single_node(tmp_path_factory.mktemp("node"), **settings) as node,
        closing(Native(node.address, node.kafka_bootstrap)) as native,
    ):
        yield native


def store_as(native, topic, form):
    if form != "plain":
        seal_topic(native.bootstrap, topic)
    if form == "archived":
        native.admin.alter_configs({topic: TIERED})

        def is_evicted():
            usage = native.admin.describe_topic_usage([topic], include_partitions=True)
            return usage.topics[0].partitions[0].local_start_offset == native.end(topic)

        wait_until(is_evicted, pause_s=0.05)


def as_consumed(records):
    return [
        Record(
            record.key if record.HasField("key") else None,
            record.value if record.HasField("value") else None,
            tuple((header.name, header.value) for header in record.headers),
            record.timestamp_ms,
            record.offset,
        )
        for record in records
    ]


def values(records):
    return [record.value.decode() for record in records]


@pytest.mark.full
@pytest.mark.parametrize("form", ["plain", "sealed", "archived"])
def test_a_queue_delivers_retries_and_buries_the_records_of_a_consumer(native, form, tmp_path):
    topic = native.topic(1, UNSEALED)
    write_varied_log(native.bootstrap, topic)
    by_kafka = [Record(b"k", b"kafka %d" % number, (("n", b"1"),)) for number in range(50)]
    Confluent(native.kafka_bootstrap, tmp_path).produce(
        topic, by_kafka, {"compression.type": "lz4"}
    )
    expected = native.consume(topic)
    store_as(native, topic, form)
    with QueueMember(native.bootstrap, topic) as member:
        member.configure(LONG_LOCKS, f"{topic}.failed")
        assert as_consumed(member.take(len(expected))) == expected
        member.settle(RELEASE, [record.offset for record in expected[::2]])
        member.settle(REJECT, [record.offset for record in expected[1::2]])
        assert as_consumed(member.drain()) == expected[::2]
    buried = sorted(record.value for record in native.consume(f"{topic}.failed"))
    assert buried == sorted(record.value for record in expected[1::2])


@pytest.mark.full
def test_a_queue_has_the_timestamps_of_a_topic_with_append_times(native):
    topic = native.topic()
    native.produce(topic, [Record(None, b"created", timestamp_ms=1_000)])
    native.admin.alter_configs({topic: {"message.timestamp.type": "LogAppendTime"}})
    with Producer(bootstrap_servers=native.bootstrap) as producer:
        wait_until(lambda: producer.send_and_wait(topic, "a", timestamp_ms=5).timestamp_ms != 5)
    with QueueMember(native.bootstrap, topic) as member:
        assert as_consumed(member.drain()) == native.consume(topic)


def test_the_isolation_level_decides_about_aborted_and_open_transactions(native):
    with (
        mixed_log(native.bootstrap, "mixed") as transactional,
        QueueMember(native.bootstrap, "mixed", "committed") as committed,
        QueueMember(native.bootstrap, "mixed", "uncommitted") as uncommitted,
    ):
        uncommitted.configure({"share.isolation.level": "read_uncommitted"})
        assert values(uncommitted.drain()) == list(EVERYTHING.values())
        assert values(committed.drain()) == list(STABLE.values())
        transactional.commit_transaction()
        assert values(committed.take(len(UNSTABLE))) == list(UNSTABLE.values())


@pytest.mark.full
def test_a_queue_passes_the_records_that_a_policy_has_dropped(native):
    topic = native.topic()
    native.admin.apply_policies([Policy("noise", topic, where="noise", drop=True)])
    for batch in ("noise a noise", "noise", "b noise c", "noise noise"):
        records = [Record(None, word.encode()) for word in batch.split()]
        native.produce(topic, records, {"linger.ms": 10_000})
    with QueueMember(native.bootstrap, topic) as member:
        assert values(member.drain()) == ["a", "b", "c"]
        assert member.state().next_offset == 9


@pytest.mark.full
def test_an_unfinished_record_that_compaction_removes_is_finished(native):
    compacted = {"cleanup.policy": "compact", "max.compaction.lag.ms": "100", "segment.ms": "100"}
    topic = native.topic(1, compacted)
    native.produce(topic, [Record(b"replaced", b"old"), Record(b"kept", b"kept")])
    with QueueMember(native.bootstrap, topic) as member:
        member.configure(LONG_LOCKS)
        member.take(2)
        native.produce(topic, [Record(b"replaced", b"new")])
        wait_until(lambda: len(native.consume(topic)) == 2, "compaction", pause_s=0.2)
        member.settle(GIVE_BACK, [0, 1])
        assert values(member.drain()) == ["kept", "new"]


@pytest.mark.full
@pytest.mark.parametrize("form", ["plain", "archived"])
def test_an_erased_record_is_neither_delivered_nor_buried(native, form):
    topic = native.topic(1, UNSEALED)
    lines = [f"job {number} of {'ann' if number % 2 else SECRET}".encode() for number in range(40)]
    native.produce(topic, [Record(None, line) for line in lines], {"linger.ms": 10_000})
    store_as(native, topic, form)
    with QueueMember(native.bootstrap, topic) as member:
        member.configure(LONG_LOCKS, f"{topic}.failed")
        member.take(40)
        # The leader keeps the batch in memory after this look-up.
        member.settle(GIVE_BACK, range(40))
        member.take(40)
        member.settle(RELEASE, range(20), delay_ms=1)
        due_ms = int(time.time() * 1000) + 2_000
        delayed = [Record(None, line, not_before(due_ms)) for line in lines[:2]]
        native.produce(topic, delayed)
        command(native.bootstrap, "erase", topic, SECRET, "--yes", "--wait", "80s")
        member.settle(REJECT, range(20, 40))
        assert [record.value for record in member.drain()] == [*lines[1:20:2], lines[1]]
    assert [record.value for record in native.consume(f"{topic}.failed")] == lines[21::2]
