"""Released SDKs, offset lookups and the command line read a sealed topic of a real node."""

import json
import subprocess
import sys
import zlib
from contextlib import closing

import pytest

from millstream import NewTopic, OffsetSpec
from tests.cluster.released import python, unpack_release
from tests.fakes.kafka_client import KafkaClient
from tests.fakes.kafka_partitions import Requests, ask
from tests.fakes.varied_log import MERGED_OFFSET, seal_topic, write_varied_log
from tests.kafka.clients.client import Record
from tests.kafka.clients.confluent import Confluent
from tests.kafka.native import Native
from tests.kafka.single_node import single_node
from tests.releases import LAST_RELEASE
from tests.sealing import SEAL_AT_ONCE

pytestmark = pytest.mark.slow
TOPIC = "varied"
KAFKA_MAX_TIMESTAMP = -3
RELEASED_CONSUMER = """
import json, sys, zlib
from millstream import Consumer, TopicPartition

place, found = TopicPartition(sys.argv[2], 0), []
with Consumer(bootstrap_servers=sys.argv[1]) as consumer:
    end = consumer.end_offsets([place])[place]
    consumer.assign([place])
    consumer.seek(place, int(sys.argv[3]))
    while consumer.position(place) < end:
        for records in consumer.getmany(timeout_ms=100).values():
            found += [[record.offset, zlib.crc32(record.value)] for record in records]
print(json.dumps(found))
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with single_node(tmp_path_factory.mktemp("node"), **SEAL_AT_ONCE) as node:
        yield node


@pytest.fixture(scope="module")
def native(node):
    with closing(Native(node.address, node.kafka_bootstrap)) as native:
        yield native


@pytest.fixture(scope="module")
def records(node, native):
    """The committed records, as they were read before the topic was sealed."""
    native.admin.create_topics([NewTopic(TOPIC, 1)])
    write_varied_log(node.address, TOPIC)
    records = native.consume(TOPIC)
    seal_topic(node.address, TOPIC)
    return records


@pytest.mark.full
def test_a_released_sdk_begins_inside_a_merged_batch(node, records, tmp_path):
    command = [*python(unpack_release(tmp_path, LAST_RELEASE)), "-c", RELEASED_CONSUMER]
    printed = subprocess.check_output([*command, node.address, TOPIC, str(MERGED_OFFSET)])
    expected = [[record.offset, zlib.crc32(record.value)] for record in records[MERGED_OFFSET:]]
    assert json.loads(printed) == expected


def test_lookups_by_time_find_the_exact_record(node, native, records):
    for record in records[1::7]:
        assert native.offset(TOPIC, OffsetSpec.at(record.timestamp_ms)) == record.offset
    with KafkaClient(node.kafka_bootstrap) as kafka:
        newest = ask(kafka, Requests(TOPIC, bytes(16)).list_offsets(KAFKA_MAX_TIMESTAMP))
    assert (newest.offset, newest.timestamp) == (records[-1].offset, records[-1].timestamp_ms)


@pytest.mark.full
@pytest.mark.parametrize("compression", ["none", "zstd"])
def test_batches_near_the_size_limit_reach_clients_of_both_protocols(
    node, native, tmp_path, compression
):
    size = 11 << 20
    topic = native.topic(configs={"max.message.bytes": size})
    large = Record(None, b"x" * (10 << 20))
    kafka = Confluent(node.kafka_bootstrap, tmp_path)
    kafka.produce(topic, [large], {"compression.type": compression, "message.max.bytes": size})
    native.produce(topic, [large], {"compression.type": compression, "max.request.size": size})
    before = native.consume(topic)
    seal_topic(node.address, topic)
    assert hash(tuple(native.consume(topic))) == hash(tuple(before))
    assert hash(tuple(kafka.consume(topic, 2))) == hash(tuple(before))


def test_context_lines_skip_markers_and_aborted_records(node, records):
    command = [sys.executable, "-m", "millstream_server.cli", "search", "-b", node.address]
    printed = subprocess.check_output([*command, TOPIC, '"line 30."', "-C", "3"], text=True)
    shown = {number for number in range(len(records)) if f"line {number}." in printed}
    assert {29, 30, 31, 32, 33} <= shown <= set(range(27, 34))
    assert "aborted" not in printed
