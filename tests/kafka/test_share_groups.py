"""Kafka's share consumers and tools, on a cluster whose brokers are not its coordinators."""

import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from kio.schema.errors import ErrorCode

from millstream import NewTopic, QueueConsumer
from millstream_server.local_cluster import LocalCluster
from tests.fakes.kafka_admin import KafkaAdmin
from tests.fakes.kafka_share import (
    ACCEPT,
    RELEASE,
    ShareMember,
    acquired,
    configure,
    only_partition,
)
from tests.kafka.clients.client import TIMEOUT_S, Record
from tests.kafka.clients.commands import run
from tests.kafka.clients.java_tools import JavaTools
from tests.kafka.jvm import java
from tests.kafka.native import Native, new_name
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


def new_group(native, **settings):
    group = new_name()
    settings = {"auto_offset_reset": "earliest", "record_lock_duration_ms": 600_000, **settings}
    with KafkaAdmin(native.kafka_bootstrap) as admin:
        wait_until(lambda: not configure(admin, group, **settings).error_code)
    return group


def consumer(native, group, topic, **settings):
    config = {"bootstrap.servers": native.kafka_bootstrap, "group.id": group, "log_level": 3}
    made = ShareConsumer(config | {"share.acknowledgement.mode": "explicit", **settings})
    made.subscribe([topic])
    return made


def first_records(worker):
    deadline_s = time.monotonic() + TIMEOUT_S
    while not (records := list(worker.poll(0.1))):
        assert time.monotonic() < deadline_s
    return records


def test_eight_workers_on_three_partitions_share_one_large_batch(native):
    topic, group = native.topic(3), new_group(native)
    producer = Producer({"bootstrap.servers": native.kafka_bootstrap, "linger.ms": 60_000})
    for number in range(1_000):
        producer.produce(topic, str(number), partition=1)
    assert producer.flush(TIMEOUT_S) == 0
    with ExitStack() as stack:
        workers = [
            stack.enter_context(consumer(native, group, topic, **{"max.poll.records": 50}))
            for _ in range(8)
        ]
        held = [first_records(worker) for worker in workers]
        values = [record.value() for records in held for record in records]
        assert len(set(values)) == len(values)
        assert max(map(len, held)) <= 50
        for worker, records in zip(workers, held, strict=True):
            for record in records:
                worker.acknowledge(record)
            assert not any(worker.commit_sync(TIMEOUT_S).values())


def test_a_released_record_returns_until_its_last_delivery(native):
    topic, group = native.topic(), new_group(native, delivery_count_limit=2)
    native.produce(topic, [Record(b"key", b"fails", (("name", b"value"),))])
    with consumer(native, group, topic) as worker:
        for count in (1, 2):
            (record,) = first_records(worker)
            assert (record.key(), record.headers()) == (b"key", [("name", b"value")])
            assert record.delivery_count() == count
            worker.acknowledge(record, AcknowledgeType.RELEASE)
            assert not any(worker.commit_sync(TIMEOUT_S).values())
        native.produce(topic, [Record(None, b"next")])
        assert [record.value() for record in first_records(worker)] == [b"next"]


def test_a_share_consumer_receives_the_job_that_a_worker_of_the_sdk_has_released(native):
    topic, group = native.topic(), new_group(native)
    native.produce(topic, [Record(None, b"job")])
    with QueueConsumer(topic, group=group, bootstrap_servers=native.bootstrap) as queue:
        (job,) = queue.receive(timeout=TIMEOUT_S)
        job.release(delay=0)
    with consumer(native, group, topic) as worker:
        assert [record.delivery_count() for record in first_records(worker)] == [2]


@pytest.mark.full
def test_a_share_group_reads_the_committed_records_of_sealed_segments(native, sealed_topic):
    topic, expected = sealed_topic
    group, read = new_group(native, isolation_level="read_committed"), []
    with consumer(native, group, topic, **{"share.acknowledgement.mode": "implicit"}) as worker:
        while len(read) < len(expected):
            read += first_records(worker)
    found = [(one.offset(), one.key(), one.value()) for one in read]
    assert found == [(one.offset, one.key, one.value) for one in expected]


@pytest.mark.full
def test_locks_and_acceptances_survive_the_loss_of_the_coordinator(tmp_path):
    config = {"offsets.topic.num.partitions": 1, "log.preallocate.bytes": 0}
    with LocalCluster.create(tmp_path, metadata=1, config=config) as cluster:
        cluster.start()
        with closing(Native(cluster.bootstrap_servers, cluster.kafka_bootstrap)) as native:
            topic, group = native.topic(), new_group(native)
            native.produce(topic, [Record(None, b"job")] * 2)
            with ShareMember(cluster.kafka_bootstrap, group, topic) as member:
                assert acquired(member.take()) == [(0, 1, 1)]
                assert not member.acknowledge((0, 0, ACCEPT))
                found = member.ask("find_coordinator", 3, key=group)
                cluster.kill(cluster.node_by_id(found.node_id).name)
                while code := only_partition(member.fetch()).error_code:
                    assert code == ErrorCode.not_leader_or_follower
                assert not member.acknowledge((1, 1, RELEASE))
                assert acquired(member.take()) == [(1, 1, 2)]
        cluster.kill_all()


@pytest.fixture
def tools(native, tmp_path):
    return JavaTools(native.kafka_bootstrap, tmp_path)


@pytest.fixture
def pinned_topic(native):
    """A topic whose leader cannot move. After a failover, which a slow machine can cause, the Java
    client discards its acknowledgements, and their records stay locked until the locks expire."""
    name = new_name()
    native.admin.create_topics([NewTopic(name, 1, replication_factor=1)])
    native.admin.wait_for_topics([name])
    return name


def rows(text):
    """Parse the table that a tool has printed."""
    head, *lines = (line.split() for line in text.splitlines() if line.strip())
    return [dict(zip(head, line, strict=True)) for line in lines]


@pytest.mark.full
def test_the_java_share_consumer_releases_and_accepts_records(tools, native, pinned_topic):
    topic, group = pinned_topic, new_group(native)
    native.produce(topic, [Record(None, b"a"), Record(None, b"b")])
    command = f"console-share-consumer --topic {topic} --group {group}"
    assert tools.tool(f"{command} --max-messages 4 --release").split() == ["a", "b", "a", "b"]
    assert tools.tool(f"{command} --max-messages 2").split() == ["a", "b"]
    native.produce(topic, [Record(None, b"c")])
    assert tools.tool(f"{command} --max-messages 1").split() == ["c"]


@pytest.mark.full
def test_the_java_share_consumer_renews_a_lock_and_gets_one_record_at_a_time(native, pinned_topic):
    topic, group = pinned_topic, new_group(native)
    native.produce(topic, [Record(None, b"job")] * 2)
    *jvm, _ = java("RenewingWorker")
    source = Path(__file__).with_name("RenewingWorker.java")
    printed = run([*jvm, source, native.kafka_bootstrap, group, topic])
    assert printed.split() == ["0:1", "0:1", "0:1", "0:1", "1:1", "600000"]


@pytest.mark.full
def test_the_share_groups_tool_describes_resets_and_deletes_a_group(tools, native):
    topic, group = native.topic(), new_group(native)
    native.produce(topic, [Record(None, b"job")] * 5)
    command = f"share-groups --group {group}"

    def offsets():
        described = rows(tools.tool(f"{command} --describe --offsets"))
        return [(row["TOPIC"], row["START-OFFSET"], row["LAG"]) for row in described]

    with consumer(native, group, topic, **{"client.id": "worker"}) as worker:
        worker.acknowledge(first_records(worker)[0])
        worker.commit_sync(TIMEOUT_S)
        assert group in tools.tool("share-groups --list").split()
        assert offsets() == [(topic, "1", "4")]
        (member,) = rows(tools.tool(f"{command} --describe --members"))
        assert (member["CLIENT-ID"], member["ASSIGNMENT"]) == ("worker", f"{topic}:0")
        assert tools.tool(f"{command} --describe --state").split()[-2:] == ["Stable", "1"]
    tools.tool(f"{command} --reset-offsets --topic {topic} --to-earliest --execute")
    assert offsets() == [(topic, "0", "5")]
    tools.tool(f"{command} --delete-offsets --topic {topic}")
    assert topic not in tools.tool(f"{command} --describe --offsets")
    assert "successful" in tools.tool(f"{command} --delete")
    assert group not in tools.tool("share-groups --list").split()


@pytest.mark.full
def test_the_configs_tool_changes_the_settings_of_a_group(tools, native):
    group, setting = new_name(), "share.delivery.count.limit"
    native.commit(new_name(), native.topic(), 0)
    command = f"configs --entity-type groups --entity-name {group}"
    tools.tool(f"{command} --alter --add-config {setting}=7")
    assert f"{setting}=7" in tools.tool(f"{command} --describe")
    assert f"{setting}=7" in tools.tool("configs --entity-type groups --describe")
    tools.tool(f"{command} --alter --delete-config {setting}")
    assert f"{setting}=5" in tools.tool(f"{command} --describe --all")
