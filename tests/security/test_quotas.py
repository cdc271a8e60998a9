"""Quotas on a running node. The tests use debts that would take days to pay, and then lift them."""

import asyncio
import json
import logging
import select
import threading
import time
import urllib.error
import urllib.request
from contextlib import closing
from functools import partial

import grpc
import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

from millstream import (
    AsyncConsumer,
    AsyncProducer,
    BufferFullError,
    Producer,
    TimedOutError,
    TopicPartition,
)
from millstream.logging import MillstreamHandler
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import metadata_service_pb2 as metadata_pb
from millstream.v1 import search_service_pb2 as search_pb
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.broker.produce import produce_stream
from millstream_server.kafka.port import limits as port_limits
from millstream_server.kafka.port.connection import Connection
from millstream_server.security.quotas import accounts
from tests.cluster import loki_queries
from tests.fakes.kafka_client import KafkaClient
from tests.security.kafka_requests import codes, end_offset, produce
from tests.security.kafka_requests import request as kafka_request
from tests.security.secured import Client, error_from, secured_cluster
from tests.waiting import wait_until

VALUE = b"x" * 10_000
# A request that no quota holds back normally completes within this time.
HELD_S = 0.3


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {
        "authentication.mode": "optional",
        "authorization.mode": "off",
        "auto.create.topics.enable": "true",
    }
    with secured_cluster(tmp_path_factory.mktemp("quotas"), config=config) as running:
        yield running


@pytest.fixture
def limit(secured, monkeypatch):
    """Returns a function that replaces the quotas of the default user."""
    monkeypatch.setattr(accounts, "ADMISSION_S", 0.05)
    current = set()

    def replace(**limits):
        entity, unset = pb.QuotaEntity(user=""), current - set(limits)
        if limits or unset:
            request = pb.AlterQuotasRequest(entity=entity, set=limits, unset=unset)
            secured.admin.security.AlterQuotas(request)
        current.clear()
        current.update(limits)

    yield replace
    replace()


def publish(client, topic):
    request = broker_pb.PublishRequest(topic=topic)
    request.records.add(value=VALUE)
    return error_from(lambda: client.broker.Publish(request))


async def held_until_lifted(limit, work):
    task = asyncio.ensure_future(work)
    await asyncio.sleep(HELD_S)
    assert not task.done()
    limit()
    return await task


def test_a_large_publish_passes_and_the_next_is_rejected_before_it_is_stored(secured, limit):
    """CVE-2023-34455: a single large request must not escape the quota."""
    secured.create_topic("published")
    greedy, other = (secured.client(secured.token(user)) for user in ("greedy", "other"))
    limit(producer_byte_rate=1)
    assert publish(greedy, "published") is None
    error = publish(greedy, "published")
    assert (error.reason, error.retry_after_ms) == (Reason.THROTTLED, 5000)
    assert "User:greedy has exceeded the quota producer_byte_rate=1 " in error.message
    assert publish(other, "published") is None
    assert [publish(secured.admin, "published") for _ in range(2)] == [None, None]
    request = search_pb.SearchRequest(topics=["published"])
    assert sum(len(one.hits) for one in secured.admin.search.Search(request)) == 4


def test_an_otlp_exporter_is_asked_to_retry(secured, limit):
    body = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "a"}}]}]}]}
    request = urllib.request.Request(
        f"http://{secured.addresses[0]}/v1/logs",
        json.dumps(body).encode(),
        {"content-type": "application/json"},
    )
    limit(producer_byte_rate=0.001)
    urllib.request.urlopen(request).close()
    with pytest.raises(urllib.error.HTTPError) as raised:
        urllib.request.urlopen(request)
    with raised.value as response:
        assert (response.code, response.headers["retry-after"]) == (503, "5")
        details = json.load(response)["details"][0]["metadata"]
    assert details["quota"] == "producer_byte_rate"
    assert "indeterminate" not in details


def test_a_throttled_producer_names_the_quota_in_its_errors(secured, limit, monkeypatch):
    monkeypatch.setattr(produce_stream, "_QUOTA_NOTICE_S", 0.05)
    options = {"bootstrap_servers": secured.addresses, "token": secured.token("slowed")}
    # The first sends must succeed within these limits, and the wait for buffer memory must fail
    # well before the delivery timeout frees the buffer.
    options |= {"request_timeout_ms": 10_000, "delivery_timeout_ms": 10_000, "max_block_ms": 5000}
    secured.create_topic("slowed")
    cause = "User:slowed has exceeded the quota producer_byte_rate=1 "
    with Producer(buffer_memory=16_384, batch_size=16_384, **options) as producer:
        producer.send_and_wait("slowed", b"before")
        limit(producer_byte_rate=1)
        producer.send_and_wait("slowed", VALUE)
        receipt = producer.send("slowed", VALUE)
        with pytest.raises(BufferFullError, match=cause):
            [producer.send("slowed", VALUE) for _ in range(3)]
        error = receipt.exception(60)
        assert isinstance(error, TimedOutError)
        assert cause in error.message
        assert error.details["quota"] == "producer_byte_rate"
        limit()


def test_a_throttled_handler_names_the_quota(secured, limit, monkeypatch, caplog):
    """The debt comes from another program of the user, so the handler gets no result at all."""
    monkeypatch.setattr(produce_stream, "_QUOTA_NOTICE_S", 0.05)
    monkeypatch.setattr("millstream.logging.shipper._STALL_S", 0.3)
    monkeypatch.setattr("millstream.logging.problem_reporter._REPEAT_S", 0.1)
    token = secured.token("chatty")
    limit(producer_byte_rate=1)
    assert publish(secured.client(token), "chatty") is None
    options = {"bootstrap_servers": secured.addresses, "token": token, "memory_bytes": 4096}
    with closing(MillstreamHandler("chatty", spool=False, **options)) as handler:
        handler.handle(logging.makeLogRecord({"msg": "line"}))
        wait_until(
            lambda: "because User:chatty has exceeded the quota producer_byte" in caplog.text
        )
        for _ in range(50):
            handler.handle(logging.makeLogRecord({"msg": "line"}))
        wait_until(lambda: "so far); User:chatty has exceeded" in caplog.text)
        limit()


def test_the_request_rate_does_not_prevent_its_own_repair(secured, limit):
    client = secured.client()
    limit(request_rate=0.001)
    assert publish(client, "requested") is None
    assert publish(client, "requested").metadata["quota"] == "request_rate"
    client.security.ListQuotas(pb.ListQuotasRequest())


def test_a_closed_connection_no_longer_counts(secured, limit):
    token, own = secured.token("connected"), [("grpc.use_local_subchannel_pool", 1)]
    limit(connection_count=1)
    with grpc.insecure_channel(secured.addresses[0], own) as second:
        with grpc.insecure_channel(secured.addresses[0], own) as first:
            assert publish(Client(first, token), "connected") is None
            assert publish(Client(second, token), "connected").reason is Reason.THROTTLED
        wait_until(lambda: publish(Client(second, token), "connected") is None)


def test_automatically_created_partitions_count(secured, limit):
    client = secured.client(secured.token("creator"))
    limit(controller_mutation_rate=0.001)
    assert publish(client, "automatic") is None
    request = metadata_pb.CreateTopicRequest(name="explicit", partition_count=1)
    assert error_from(lambda: client.metadata.CreateTopic(request)).reason is Reason.THROTTLED
    assert publish(client, "automatic") is None


@pytest.mark.parametrize("quota", ["search_percentage", "consumer_byte_rate"])
async def test_a_search_is_charged(secured, limit, quota):
    client, request = secured.client(secured.token(quota)), search_pb.SearchRequest(topics=[quota])
    assert publish(client, quota) is None
    limit(**{quota: 0.0001})

    def search_twice():
        return [error_from(lambda: list(client.search.Search(request))) for _ in range(2)]

    if quota == "search_percentage":
        assert search_twice()[1].metadata["quota"] == quota
    else:
        assert await held_until_lifted(limit, asyncio.to_thread(search_twice)) == [None, None]


def test_a_loki_query_is_charged_as_a_search(secured, limit):
    token = secured.token("grafana")
    assert publish(secured.client(token), "loki") is None
    login = {"authorization": f"Bearer {token}"}
    ask = partial(loki_queries.get, secured.addresses[0], "labels", login, query='{topic="loki"}')
    limit(search_percentage=0.0001)
    _, second = ask(), ask()
    assert second.status == 429
    assert "search_percentage" in second.text
    limit()
    assert "topic" in ask().data


@pytest.mark.parametrize("protocol", ["grpc", "kafka"])
async def test_open_connections_follow_their_quotas_and_lose_nothing(secured, limit, protocol):
    secured.create_topic(protocol)
    if protocol == "grpc":
        servers = secured.cluster.bootstrap_servers
        producer = AsyncProducer(bootstrap_servers=servers)
        consumer = AsyncConsumer(bootstrap_servers=servers, auto_offset_reset="earliest")
        consumer.assign([TopicPartition(protocol, 0)])
    else:
        servers = secured.cluster.kafka_bootstrap
        producer = AIOKafkaProducer(bootstrap_servers=servers)
        consumer = AIOKafkaConsumer(
            protocol, bootstrap_servers=servers, auto_offset_reset="earliest"
        )
    async with producer, consumer:
        records = aiter(consumer)
        await producer.send_and_wait(protocol, VALUE)
        assert (await anext(records)).offset == 0
        limit(producer_byte_rate=0.01)
        await producer.send_and_wait(protocol, VALUE)
        await held_until_lifted(limit, producer.send_and_wait(protocol, VALUE))
        assert [(await anext(records)).offset for _ in range(2)] == [1, 2]
        limit(consumer_byte_rate=0.01)

        async def relay():
            for offset in range(3, 7):
                await producer.send_and_wait(protocol, VALUE)
                assert (await anext(records)).offset == offset

        await held_until_lifted(limit, relay())


async def test_kafka_reports_the_partition_quota_with_a_throttle_time(secured, limit):
    limit(controller_mutation_rate=0.001)
    admin = AIOKafkaAdminClient(bootstrap_servers=secured.cluster.kafka_bootstrap)
    await admin.start()
    try:
        response = await admin.create_topics([NewTopic("first", 2, 1)])
        assert (response.topic_errors[0][1], response.throttle_time_ms) == (ErrorCode.NONE, 5000)
        response = await held_until_lifted(limit, admin.create_topics([NewTopic("second", 1, 1)]))
        assert response.topic_errors[0][1] == ErrorCode.NONE
    finally:
        await admin.close()


def test_kafka_rejects_partitions_above_the_quota_with_error_89(secured, limit):
    def create(name):
        topic = {"name": name, "num_partitions": 1, "replication_factor": 1}
        return client.call(kafka_request("create_topics", 6, {"topics": [topic]}))

    grow = {"topics": [{"name": "within", "count": 2, "assignments": None}]}
    grow = kafka_request("create_partitions", 3, grow)
    limit(controller_mutation_rate=0.001)
    with KafkaClient(secured.cluster.kafka_bootstrap) as client:
        assert codes(create("within")) == {ErrorCode.NONE}
        for response in (create("above"), client.call(grow)):
            assert codes(response) == {ErrorCode.THROTTLING_QUOTA_EXCEEDED}
            assert response.throttle_time.total_seconds() == 5
        limit()
        assert codes(create("above")) == codes(client.call(grow)) == {ErrorCode.NONE}


def test_the_partition_quota_applies_to_each_topic_of_a_kafka_request(secured, limit):
    secured.create_topic("several-0")
    topics = [
        {"name": f"several-{number}", "num_partitions": -1, "replication_factor": 1}
        for number in range(3)
    ]
    limit(controller_mutation_rate=0.001)
    with KafkaClient(secured.cluster.kafka_bootstrap) as client:
        response = client.call(kafka_request("create_topics", 6, {"topics": topics}))
    assert [topic.error_code for topic in response.topics] == [
        ErrorCode.TOPIC_ALREADY_EXISTS,
        ErrorCode.NONE,
        ErrorCode.THROTTLING_QUOTA_EXCEEDED,
    ]


@pytest.mark.parametrize("closes", [False, True])
def test_a_kafka_producer_without_acks_is_slowed_down_and_loses_nothing(secured, limit, closes):
    topic, address = f"unacknowledged-{closes}", secured.cluster.kafka_bootstrap
    secured.create_topic(topic)
    limit(producer_byte_rate=0.01)
    with KafkaClient(address) as reader, KafkaClient(address) as writer:
        wait_until(lambda: end_offset(reader, topic) == 0)
        for _ in range(500):
            writer.send(produce(0, topic), answered=False)
        if closes:
            writer.close()
        wait_until(lambda: end_offset(reader, topic) > 0)
        time.sleep(HELD_S)
        assert end_offset(reader, topic) == 1
        limit()
        wait_until(lambda: end_offset(reader, topic) == 500)


def test_a_kafka_connection_above_the_quota_is_closed(secured, limit):
    address, metadata = secured.cluster.kafka_bootstrap, kafka_request("metadata", 9, {})

    def is_served():
        with KafkaClient(address) as client:
            try:
                return bool(client.call(metadata).brokers)
            except ConnectionError:
                return False

    limit(connection_count=1)
    with KafkaClient(address) as first:
        first.call(metadata)
        assert not is_served()
        assert publish(secured.client(), "counted").metadata["quota"] == "connection_count"
        first.call(metadata)
    wait_until(is_served)


def test_a_throttled_kafka_connection_is_neither_idle_nor_behind(tmp_path, monkeypatch):
    short = partial(port_limits.Limits, backlog_ms_max=200)
    monkeypatch.setattr(port_limits, "Limits", short)
    config = {
        "authentication.mode": "optional",
        "authorization.mode": "off",
        "kafka.connections.max.idle.ms": 1000,
    }
    with secured_cluster(tmp_path, config=config) as secured:
        wait_until(lambda: publish(secured.admin, "slow") is None)
        entity, alter = pb.QuotaEntity(user=""), secured.admin.security.AlterQuotas
        alter(pb.AlterQuotasRequest(entity=entity, set={"producer_byte_rate": 0.01}))
        address, one = secured.cluster.kafka_bootstrap, produce(1, "slow")
        # Before and after the throttling, a slow machine can really be idle or behind.
        checks, check = threading.Event(), Connection.check_progress
        monkeypatch.setattr(
            Connection, "check_progress", lambda *arguments: checks.is_set() and check(*arguments)
        )
        with KafkaClient(address) as deep, KafkaClient(address) as quiet:
            assert codes(deep.call(one)) == {ErrorCode.NONE}
            quiet.send(one)
            for _ in range(500):
                deep.send(one)
            secured.admin.security.ListQuotas(pb.ListQuotasRequest())  # lets the node read them
            checks.set()
            assert select.select([deep.socket, quiet.socket], [], [], 1.5)[0] == []
            checks.clear()
            alter(pb.AlterQuotasRequest(entity=entity, unset=["producer_byte_rate"]))
            responses = (quiet.receive(), *(deep.receive() for _ in range(500)))
            assert codes(responses) == {ErrorCode.NONE}


async def test_a_new_subscription_waits_for_the_debt_of_the_previous_one(secured, limit):
    client = secured.client(secured.token("subscriber"))
    assert publish(client, "subscribed") is None
    request = broker_pb.SubscribeRequest(topic="subscribed", start={"offset": 0}, max_records=1)
    limit(consumer_byte_rate=0.01)
    (first,) = client.broker.Subscribe(request)
    second = asyncio.to_thread(next, client.broker.Subscribe(request))
    assert await held_until_lifted(limit, second) == first


def test_a_connect_call_is_charged_and_rejected_with_status_429(secured, limit):
    request = urllib.request.Request(
        f"http://{secured.addresses[0]}/millstream.v1.BrokerService/Publish",
        json.dumps({"topic": "connect", "records": [{"valueText": "a"}]}).encode(),
        {"content-type": "application/json"},
    )
    limit(producer_byte_rate=0.001)
    urllib.request.urlopen(request).close()
    with pytest.raises(urllib.error.HTTPError) as raised:
        urllib.request.urlopen(request)
    with raised.value as response:
        assert (response.code, json.load(response)["code"]) == (429, "resource_exhausted")


def test_a_closed_connect_connection_no_longer_counts(secured, limit):
    request = urllib.request.Request(
        f"http://{secured.addresses[0]}/millstream.v1.MetadataService/ListTopics",
        b"{}",
        {"content-type": "application/json", "authorization": f"Bearer {secured.token('web')}"},
    )

    def is_served():
        try:
            urllib.request.urlopen(request).close()
        except urllib.error.HTTPError as error:
            error.close()
            return False
        return True

    limit(connection_count=1)
    for _ in range(3):
        wait_until(is_served)


def test_a_forwarded_call_is_charged_only_by_the_node_that_received_it(tmp_path, monkeypatch):
    monkeypatch.setattr(accounts, "ADMISSION_S", 0.05)
    with secured_cluster(tmp_path, brokers=2) as secured:
        token = secured.token("forwarded", ("WRITE", "topic:forwarded"))
        # The brokers have the ids 2 and 3.
        leads = secured.create_topic("forwarded").partitions[0].leader_id - 2
        leader, follower = secured.client(token, leads), secured.client(token, 1 - leads)
        entity = pb.QuotaEntity(user="forwarded")
        for broker in range(2):  # each responds once it has the change
            secured.client(secured.admin_token, broker).security.AlterQuotas(
                pb.AlterQuotasRequest(entity=entity, set={"producer_byte_rate": 1 + broker})
            )
        for client in (follower, leader):
            assert publish(client, "forwarded") is None
            assert publish(client, "forwarded").reason is Reason.THROTTLED
