"""Clients of every protocol pass the gaps that a policy leaves at the end of a log."""

from contextlib import closing

import grpc
import pytest
from confluent_kafka import Consumer as KafkaConsumer

from millstream import Consumer, OffsetSpec, Policy, Producer, search
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from tests.kafka.clients.aio import Aio
from tests.kafka.clients.client import Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.clients.kafka_python import KafkaPython
from tests.kafka.native import Native
from tests.kafka.single_node import single_node
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.suites import cases
from tests.waiting import LIMIT_S, wait_until

BATCHES = ["noise a noise", "noise", "b noise c", "noise noise d", "e noise", "noise noise"]
KEPT = {1: b"a", 4: b"b", 6: b"c", 9: b"d", 10: b"e"}
END_OFFSET = 14


@pytest.fixture(scope="module")
def native(tmp_path_factory):
    with (
        single_node(tmp_path_factory.mktemp("node"), **SEAL_AT_ONCE) as node,
        closing(Native(node.address, node.kafka_bootstrap)) as native,
    ):
        native.admin.apply_policies([Policy("noise", "test-*", where="noise", drop=True)])
        yield native


def write(native, topic, *batches):
    with Producer(bootstrap_servers=native.bootstrap, linger_ms=10_000) as producer:
        for batch in batches:
            for word in batch.split():
                producer.send(topic, word)
            producer.flush()


@pytest.fixture(scope="module", params=["plain", "sealed"])
def topic(native, request):
    name = native.topic(1, {"seal.enable": str(request.param == "sealed").lower()})
    write(native, name, *BATCHES)
    if request.param == "sealed":
        wait_until_sealed(native.bootstrap, name)
    return name


def test_the_sdk_subscriptions_and_searches_return_the_kept_records(native, topic):
    assert {one.offset: one.value for one in native.consume(topic)} == KEPT
    assert sorted(hit.offset for hit in search(topic, "", bootstrap_servers=native.bootstrap)) == [
        *KEPT
    ]
    assert native.offset(topic, OffsetSpec.at(0)) == 1
    with grpc.insecure_channel(native.bootstrap) as channel:
        for start, offsets in (({"earliest": True}, [*KEPT]), ({"last": 3}, [6, 9, 10])):
            request = broker.SubscribeRequest(topic=topic, start=start, stop={"latest": True})
            responses = BrokerServiceStub(channel).Subscribe(request, timeout=LIMIT_S)
            assert [one.offset for some in responses for one in some.records] == offsets


def test_a_group_of_the_sdk_commits_the_end_offset(native, topic):
    options = {"bootstrap_servers": native.bootstrap, "auto_offset_reset": "earliest"}
    with Consumer(topic, group_id=topic, auto_commit_interval_ms=50, **options) as consumer:

        def has_no_lag():
            consumer.getmany(timeout_ms=50)
            return native.committed(topic) == {0: END_OFFSET}

        wait_until(has_no_lag)


@pytest.mark.parametrize("kind", cases([Confluent, KafkaPython, Aio], default=[Confluent]))
def test_a_kafka_group_commits_the_end_offset(native, topic, kind, tmp_path):
    group = f"{topic}-{kind.name}"
    with kind(native.kafka_bootstrap, tmp_path).member(topic, group) as member:
        wait_until(lambda: native.committed(group) == {0: END_OFFSET}, pause_s=0.1)
        assert member.read == [(0, offset) for offset in KEPT]


def test_librdkafka_follows_a_log_of_dropped_batches_without_an_error(native):
    topic = native.topic()
    settings = {
        "bootstrap.servers": native.kafka_bootstrap,
        "group.id": topic,
        "auto.offset.reset": "earliest",
        "enable.partition.eof": True,
        "fetch.wait.max.ms": 10,
    }
    with closing(KafkaConsumer(settings)) as consumer:
        consumer.subscribe([topic])
        for end_offset in range(15):
            error = consumer.poll(LIMIT_S).error()
            assert error.name() == "_PARTITION_EOF", error
            write(native, topic, "noise" if end_offset < 14 else "kept")
        assert consumer.poll(LIMIT_S).value() == b"kept"


def test_a_changed_timestamp_type_keeps_the_gaps(native):
    topic = native.topic()
    native.admin.alter_configs({topic: {"message.timestamp.type": "LogAppendTime"}})

    def has_append_time():
        native.produce(topic, [Record(None, b"probe", timestamp_ms=1)])
        return native.consume(topic)[-1].timestamp_ms > 1

    wait_until(has_append_time)
    start = native.end(topic)
    write(native, topic, *BATCHES)
    assert {one.offset - start: one.value for one in native.consume(topic)[start:]} == KEPT
    assert native.end(topic) == start + END_OFFSET
