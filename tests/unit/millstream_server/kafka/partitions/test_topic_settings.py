"""The effects of Kafka's topic settings on one node, through both protocols."""

import os
import time
from itertools import islice

import grpc
import pytest
from kio.schema.errors import ErrorCode

from millstream import Consumer, MillstreamError, Producer
from millstream.testing import Cluster
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from tests.fakes.kafka_batches import MIB, Sent, kafka_batch, kafka_batches_in, read_by_kafka
from tests.fakes.kafka_partitions import ask
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

OLD_MS = 1_600_000_000_000


@pytest.fixture(scope="module")
def cluster():
    config = {"log.cleaner.backoff.ms": 100, "log.retention.check.interval.ms": 100}
    with Cluster(config=config) as cluster:
        yield cluster


def by_kafka(client, topic, end_offset):
    found = []
    while (offset := found[-1][0] + 1 if found else 0) < end_offset:
        records = read_by_kafka([ask(client, topic.fetch(offset, wait_s=20)).records])
        assert records, f"a response for offset {offset} has no record"
        found += records
    return found


def by_sdk(cluster, topic, count):
    servers = cluster.bootstrap_servers
    with Consumer(topic.name, bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        return list(islice(consumer, count))


def by_subscribe(cluster, topic):
    request = pb.SubscribeRequest(
        topic=topic.name, start=pb.Position(earliest=True), stop=pb.Position(latest=True)
    )
    options = [("grpc.max_receive_message_length", 16 * MIB)]
    with grpc.insecure_channel(cluster.bootstrap_servers, options) as channel:
        responses = BrokerServiceStub(channel).Subscribe(request, timeout=60)
        return [record for response in responses for record in response.records]


@pytest.mark.parametrize(
    "kinds", [("CreateTime", "LogAppendTime"), ("LogAppendTime", "CreateTime")]
)
def test_records_keep_the_timestamp_type_of_their_append(cluster, admin, client, new_topic, kinds):
    topic, times = new_topic(1, {"message.timestamp.type": kinds[0]}), []

    def produce():
        """Returns the timestamp type that the broker applied."""
        appended = ask(client, topic.produce(kafka_batch([Sent(time_ms=OLD_MS)]))).log_append_time
        times.append(OLD_MS if appended is None else round(appended.timestamp() * 1000))
        return "CreateTime" if appended is None else "LogAppendTime"

    for kind in kinds * 2:
        admin.alter_configs({topic.name: {"message.timestamp.type": kind}})
        wait_until(lambda kind=kind: produce() == kind)
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            times.append(producer.send(topic.name, b"x", timestamp_ms=OLD_MS).result().timestamp_ms)
    assert [one.time_ms for _, one in by_kafka(client, topic, len(times))] == times
    assert [one.timestamp_ms for one in by_sdk(cluster, topic, len(times))] == times
    assert [one.timestamp_ms for one in by_subscribe(cluster, topic)] == times
    first_appended = next(offset for offset, time_ms in enumerate(times) if time_ms > OLD_MS)
    assert ask(client, topic.list_offsets(OLD_MS + 1)).offset == first_appended


@pytest.mark.parametrize(("side", "shift_ms"), [("before", -7_200_000), ("after", 7_200_000)])
def test_a_batch_with_a_timestamp_outside_of_the_bounds_is_rejected(
    cluster, client, new_topic, side, shift_ms
):
    setting = f"message.timestamp.{side}.max.ms"
    topic, now_ms = new_topic(1, {setting: "3600000"}), time.time_ns() // 10**6
    records = [Sent(time_ms=now_ms + ms) for ms in (0, shift_ms, 0)]
    result = ask(client, topic.produce(kafka_batch(records, codec=1)))
    assert result.error_code == ErrorCode.invalid_timestamp
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        with pytest.raises(MillstreamError, match=setting):
            producer.send(topic.name, b"x", timestamp_ms=now_ms + shift_ms).result()
        assert producer.send(topic.name, b"x", timestamp_ms=now_ms - shift_ms).result().offset == 0
    assert ask(client, topic.produce(kafka_batch(records[:1]))).base_offset == 1


def test_records_of_10_mib_are_produced_compacted_and_fetched(cluster, client, new_topic):
    configs = {"max.message.bytes": str(10 * MIB), "cleanup.policy": "compact"}
    topic = new_topic(1, {**configs, "max.compaction.lag.ms": "100"})
    large = os.urandom(10 * MIB - 1)
    too_large = ask(client, topic.produce(kafka_batch([Sent(large, b"ab")])))
    assert too_large.error_code == ErrorCode.message_too_large
    assert not ask(
        client, topic.produce(kafka_batch([Sent(b"old", b"b"), Sent(large, b"a")]))
    ).error_code
    with Producer(
        bootstrap_servers=cluster.bootstrap_servers, max_request_size=11 * MIB
    ) as producer:
        producer.send(topic.name, large, key=b"b").result()
    wait_until(lambda: by_kafka(client, topic, 1)[0][0] == 1)
    assert [one.value == large for _, one in by_kafka(client, topic, 3)] == [True, True]
    assert [one.value == large for one in by_sdk(cluster, topic, 2)] == [True, True]
    assert [one.value == large for one in by_subscribe(cluster, topic)] == [True, True]


def test_a_fetch_skips_the_segments_that_compaction_has_emptied(client, new_topic):
    configs = {"cleanup.policy": "compact,delete", "segment.bytes": "65536"}
    topic = new_topic(1, {**configs, "max.compaction.lag.ms": "100"})
    for _ in range(15):
        ask(client, topic.produce(kafka_batch([Sent(bytes(40_000), b"key")])))

    def first_offset():
        batches = kafka_batches_in([ask(client, topic.fetch(0)).records])
        offsets = [record.offset for batch in batches for record in batch]
        assert offsets
        return offsets[0]

    wait_until(lambda: first_offset() == 14)
