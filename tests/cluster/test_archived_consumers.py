"""Clients of every protocol read records that only an S3 server has, also through an outage."""

import json
import struct
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from kio.schema.errors import ErrorCode

from millstream import Consumer, OffsetSpec, TopicPartition
from tests.fakes.kafka_client import KafkaClient
from tests.fakes.kafka_partitions import Requests, ask, results
from tests.fakes.store_proxy import StoreProxy, error_response
from tests.fakes.varied_log import write_varied_log
from tests.kafka.clients.aio import Aio
from tests.kafka.clients.client import Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.clients.kafka_python import KafkaPython
from tests.kafka.native import Native
from tests.kafka.single_node import single_node
from tests.sealing import SEAL_AT_ONCE
from tests.waiting import wait_until

pytestmark = pytest.mark.slow
LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED = -1, -2, -3, -4, -5
# The last version of Fetch that names topics.
BY_NAME = 12
LIBRARIES = (Confluent, KafkaPython, Aio)
LOCAL = Record(None, b"local", timestamp_ms=500)


@pytest.fixture(scope="module")
def proxy(s3_server):
    with StoreProxy(s3_server.endpoint) as proxy:
        yield proxy


@pytest.fixture(scope="module")
def node(tmp_path_factory, s3_server, proxy):
    bucket = s3_server.create_bucket().through(proxy)
    eager = {"archive.upload.ms": "100", "log.retention.check.interval.ms": "100"}
    with pytest.MonkeyPatch.context() as patch:
        for name, value in bucket.environment.items():
            patch.setenv(name, value)
        folder = tmp_path_factory.mktemp("node")
        with single_node(folder, **SEAL_AT_ONCE, **bucket.settings, **eager) as node:
            yield node


@pytest.fixture(scope="module")
def native(node):
    with closing(Native(node.address, node.kafka_bootstrap)) as native:
        yield native


@pytest.fixture(scope="module")
def kafka(node):
    with KafkaClient(node.kafka_bootstrap) as kafka:
        yield kafka


def look_up(kafka, topic, timestamp):
    return ask(kafka, Requests(topic, bytes(16)).list_offsets(timestamp)).offset


@pytest.fixture(scope="module")
def unread(native, kafka):
    """Topics with the committed records of their first partitions, as they were read before their
    eviction. A local record follows them. Each test takes its own topic."""
    topics = {}
    for _ in range(7):
        write_varied_log(native.bootstrap, topic := native.topic(2))
        topics[topic] = native.consume(topic)
    tiered = {"remote.storage.enable": "true", "local.retention.ms": "1"}
    native.admin.alter_configs(dict.fromkeys(topics, tiered))
    wait_until(
        lambda: all(look_up(kafka, topic, EARLIEST_LOCAL) == native.end(topic) for topic in topics),
        "the eviction of all records",
    )
    paused = {"remote.log.copy.disable": "true", "local.retention.ms": "-2"}
    native.admin.alter_configs(dict.fromkeys(topics, paused))
    for topic, records in topics.items():
        records.append(LOCAL._replace(offset=native.end(topic)))
        native.produce(topic, [LOCAL])
    return topics


@pytest.fixture
def outage(proxy, unread):
    """Rejects all requests until the test calls it."""

    def end():
        proxy.intercept = lambda *_: None

    proxy.intercept = lambda *_: error_response(403, "AccessDenied")
    yield end
    end()


def failures(node, operation):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.admin_port}/metrics") as response:
        lines = response.read().decode().splitlines()
    found = (line for line in lines if "STORAGE_ERROR" in line and f'"{operation}"' in line)
    return sum(float(line.split()[-1]) for line in found)


def wait_for_retries(node, *operations):
    before = {operation: failures(node, operation) for operation in operations}
    wait_until(
        lambda: all(failures(node, operation) > count + 1 for operation, count in before.items()),
        "the client to retry",
        pause_s=0.05,
    )


@pytest.mark.full
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_kafka_consumer_waits_for_the_archive_and_misses_nothing(
    node, unread, outage, tmp_path, library
):
    (topic, records), client = unread.popitem(), library(node.kafka_bootstrap, tmp_path)
    with ThreadPoolExecutor() as threads:
        read = threads.submit(client.consume, topic, len(records), "read_committed")
        found = threads.submit(client.offset_at, topic, records[40].timestamp_ms)
        try:
            if library is Confluent:  # librdkafka leaves the retry of a lookup to the application.
                assert "KAFKA_STORAGE_ERROR" in str(found.exception())
                wait_for_retries(node, "fetch")
            else:
                wait_for_retries(node, "fetch", "list_offsets")
        finally:
            outage()
        assert read.result() == records
        if library is Confluent:
            found = threads.submit(client.offset_at, topic, records[40].timestamp_ms)
        assert found.result() == records[40].offset
    assert client.consume(topic, 31)[-1].value == b"aborted"


def test_the_sdk_reads_local_partitions_and_explains_why_it_waits(
    node, native, unread, outage, caplog
):
    (topic, records), read = unread.popitem(), []
    native.produce(topic, [LOCAL], partitions=[1])

    def has_read(count):
        for polled in consumer.getmany(timeout_ms=50).values():
            read.extend((record.partition, record.offset, record.value) for record in polled)
        return len(read) >= count

    with Consumer(bootstrap_servers=node.address, auto_offset_reset="none") as consumer:
        consumer.assign(partitions := [TopicPartition(topic, 0), TopicPartition(topic, 1)])
        for partition in partitions:
            consumer.seek(partition, 0)
        wait_until(lambda: has_read(1))
        wait_for_retries(node, "fetch")
        outage()
        wait_until(lambda: has_read(1 + len(records)))
    assert read == [(1, 0, b"local"), *((0, record.offset, record.value) for record in records)]
    assert caplog.text.count("cannot be read from the archive") == 1


def test_a_kafka_fetch_returns_local_records_without_waiting_for_a_download(
    native, kafka, unread, outage
):
    requests = Requests(unread.popitem()[0], bytes(16))
    native.produce(requests.name, [LOCAL], partitions=[1])
    archived, local = results(kafka.call(requests.fetch(0, 0, version=BY_NAME, wait_s=30)))
    assert (archived.error_code, archived.records) == (ErrorCode.none, b"")
    assert b"local" in local.records
    alone = requests.fetch(0, version=BY_NAME, wait_s=0.1)
    assert wait_until(lambda: ask(kafka, alone).error_code) == ErrorCode.kafka_storage_error


def test_offset_lookups_cover_both_tiers(native, kafka, unread):
    topic, (*archived, local) = unread.popitem()
    for record in archived[1::7]:
        assert native.offset(topic, OffsetSpec.at(record.timestamp_ms)) == record.offset
    expected = {
        EARLIEST: 0,
        MAX_TIMESTAMP: archived[-1].offset,
        LATEST_TIERED: archived[-1].offset,
        EARLIEST_LOCAL: local.offset,
        LATEST: local.offset + 1,
    }
    assert {time: look_up(kafka, topic, time) for time in expected} == expected


def test_http_returns_the_last_committed_records_of_both_tiers(node, unread):
    topic, records = unread.popitem()
    asked = {"topic": topic, "partitions": [0], "start": {"last": 90}, "stop": {"latest": True}}
    body = json.dumps({**asked, "text": True}).encode()
    request = urllib.request.Request(
        f"http://{node.address}/millstream.v1.BrokerService/Subscribe",
        struct.pack(">BI", 0, len(body)) + body,
        {"content-type": "application/connect+json"},
    )
    values = []
    with urllib.request.urlopen(request) as response:
        while prefix := response.read(5):
            message = json.loads(response.read(int.from_bytes(prefix[1:])))
            values += [record["valueText"].encode() for record in message.get("records", ())]
    assert values == [record.value for record in records[-90:]]
