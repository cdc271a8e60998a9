"""What each kind of reader sees of committed, aborted and open transactions, on one node."""

import asyncio
import json
import subprocess
import threading
from dataclasses import replace

import grpc
import pytest
from kio.schema.errors import ErrorCode

from millstream import Consumer, Producer, TopicPartition
from millstream.testing import Cluster
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import broker_service_pb2_grpc as pb_grpc
from millstream.v1 import search_service_pb2 as search_pb
from millstream.v1 import search_service_pb2_grpc as search_grpc
from millstream_server.broker.replicas import reader, transaction_waits
from millstream_server.storage.log.log import Log
from tests.cluster.released import python, unpack_release
from tests.fakes.kafka_batches import kafka_batches_in
from tests.fakes.kafka_client import KafkaClient
from tests.fakes.kafka_partitions import Requests, ask
from tests.fakes.mixed_log import (
    EVERYTHING,
    HIGH_WATERMARK,
    LAST_STABLE_OFFSET,
    STABLE,
    UNSTABLE,
    mixed_log,
)
from tests.fakes.reading import read
from tests.releases import LAST_RELEASE
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

DEFAULT, UNCOMMITTED = pb.ISOLATION_LEVEL_UNSPECIFIED, pb.ISOLATION_LEVEL_READ_UNCOMMITTED
EARLIEST, LATEST = pb.Position(earliest=True), pb.Position(latest=True)
KAFKA_LATEST, KAFKA_MAX_TIMESTAMP = -1, -3
# Version 12 is the last one that names topics.
KAFKA, KAFKA_FETCH = Requests("mixed", bytes(16)), 12
LIMIT_S = 120
HIDDEN = "the open transaction `mixed` hides the records of `mixed:0` from offset 7"

RELEASED_CONSUMER = """
import json, sys
from millstream import Consumer, TopicPartition

place, found = TopicPartition("mixed", 0), []
with Consumer(bootstrap_servers=sys.argv[1]) as consumer:
    end = consumer.end_offsets([place])[place]
    consumer.assign([place])
    for start in (0, 4):
        consumer.seek(place, start)
        while consumer.position(place) < end:
            for records in consumer.getmany(timeout_ms=100).values():
                found += [one.offset for one in records]
print(json.dumps([end, found]))
"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster, mixed_log(cluster.bootstrap_servers, "mixed"):
        yield cluster


@pytest.fixture(autouse=True)
def _short_wait(monkeypatch):
    monkeypatch.setattr(transaction_waits, "WAIT_MS", 50)


@pytest.fixture
def channel(cluster):
    with grpc.insecure_channel(cluster.bootstrap_servers) as channel:
        yield channel


@pytest.fixture
def stub(channel):
    return pb_grpc.BrokerServiceStub(channel)


@pytest.fixture
def kafka(cluster):
    with KafkaClient(cluster.kafka_bootstrap) as client:
        yield client


def look_up(stub, level, topic="mixed", **position):
    query = pb.OffsetQuery(topic=topic, position=pb.Position(**position))
    request = pb.ListOffsetsRequest(queries=[query], isolation_level=level)
    [answer] = stub.ListOffsets(request, timeout=LIMIT_S).answers
    assert not answer.error
    return answer.offset if answer.HasField("offset") else None


def subscribed(stub, topic="mixed", **fields):
    responses = stub.Subscribe(pb.SubscribeRequest(topic=topic, **fields), timeout=LIMIT_S)
    return {one.offset: one.value.decode() for each in responses for one in each.records}


def search(channel, topic="mixed", **fields):
    request = search_pb.SearchRequest(topics=[topic], **fields)
    return search_grpc.SearchServiceStub(channel).Search(request, timeout=LIMIT_S)


def values_in(tail):
    """A tail retries a partition that fails, so waiting for its hits would last until the limit."""
    for response in tail:
        assert not response.progress.failures
        yield from (hit.record.value.decode() for hit in response.hits)


def consumer_of(cluster, topic, **config):
    consumer = Consumer(
        bootstrap_servers=cluster.bootstrap_servers, auto_offset_reset="earliest", **config
    )
    consumer.assign([TopicPartition(topic, 0)])
    return consumer


@pytest.mark.parametrize(
    ("config", "expected", "end"),
    [
        ({}, STABLE, LAST_STABLE_OFFSET),
        ({"isolation_level": "read_uncommitted"}, EVERYTHING, HIGH_WATERMARK),
    ],
)
def test_a_consumer_reads_the_records_of_its_isolation_level(cluster, config, expected, end):
    place = TopicPartition("mixed", 0)
    with consumer_of(cluster, "mixed", **config) as consumer:
        assert read(consumer, len(expected)) == list(expected.values())
        assert consumer.consume(1, 0.1) == []
        assert consumer.position(place) == consumer.end_offsets([place])[place] == end


@pytest.mark.parametrize(
    ("end", "expected"),
    [(Producer.commit_transaction, ["open", "behind"]), (Producer.abort_transaction, ["behind"])],
)
def test_waiting_readers_continue_when_the_transaction_ends(cluster, channel, kafka, end, expected):
    topic = end.__name__
    with (
        mixed_log(cluster.bootstrap_servers, topic) as producer,
        consumer_of(cluster, topic) as consumer,
    ):
        assert read(consumer, len(STABLE)) == list(STABLE.values())
        tail = search(channel, topic, follow=True)
        hits = values_in(tail)
        assert [next(hits) for _ in STABLE] == list(STABLE.values())
        end(producer)
        assert read(consumer, len(expected)) == expected
        assert [next(hits) for _ in expected] == expected
        tail.cancel()
    request = Requests(topic, bytes(16)).fetch(7, version=KAFKA_FETCH, isolation_level=1)
    assert ask(kafka, request).last_stable_offset == HIGH_WATERMARK + 1


@pytest.mark.full
def test_a_released_sdk_skips_markers_and_aborted_records(cluster, tmp_path):
    command = [*python(unpack_release(tmp_path, LAST_RELEASE)), "-c", RELEASED_CONSUMER]
    printed = subprocess.check_output([*command, cluster.bootstrap_servers], timeout=LIMIT_S)
    assert json.loads(printed) == [LAST_STABLE_OFFSET, [*STABLE, 6]]


def test_the_last_stable_offset_is_exclusive_and_limits_lookups_by_time(stub):
    assert look_up(stub, DEFAULT, latest=True) == LAST_STABLE_OFFSET
    assert [look_up(stub, DEFAULT, timestamp_ms=ms) for ms in (6000, 6001, 8000)] == [6, None, None]
    assert look_up(stub, UNCOMMITTED, latest=True) == HIGH_WATERMARK
    assert [look_up(stub, UNCOMMITTED, timestamp_ms=ms) for ms in (6001, 8000)] == [7, 8]


def test_the_last_records_are_counted_without_markers_and_hidden_records(stub):
    assert [look_up(stub, DEFAULT, last=count) for count in (0, 1, 2, 3, 4)] == [7, 6, 1, 0, 0]
    assert look_up(stub, UNCOMMITTED, last=4) == 4


def test_subscribe_shows_only_stable_records_by_default_as_the_console_requests_them(stub):
    assert subscribed(stub, start=EARLIEST, stop=pb.Position(offset=LAST_STABLE_OFFSET)) == STABLE
    assert subscribed(stub, start=pb.Position(offset=2), stop=pb.Position(offset=5)) == {}
    assert subscribed(stub, start=EARLIEST, stop=LATEST, isolation_level=UNCOMMITTED) == EVERYTHING


@pytest.mark.parametrize("newest_first", [False, True])
def test_a_search_finds_only_stable_records_and_reports_the_hidden_ones(channel, newest_first):
    responses = list(search(channel, newest_first=newest_first))
    offsets = [hit.record.offset for one in responses for hit in one.hits]
    assert offsets == sorted(STABLE, reverse=newest_first)
    [failure] = responses[-1].progress.failures
    assert HIDDEN in failure.message


def test_a_subscription_to_the_end_fails_after_the_stable_records(stub):
    responses = stub.Subscribe(pb.SubscribeRequest(topic="mixed", start=EARLIEST, stop=LATEST))
    assert [record.offset for record in next(responses).records] == list(STABLE)
    for rest in (lambda: next(responses), lambda: subscribed(stub, newest=2)):
        with pytest.raises(grpc.RpcError, match=HIDDEN):
            rest()


@pytest.mark.parametrize(
    "fields", [{"offsets": {"end_offset": LAST_STABLE_OFFSET}}, {"since": "1h"}, {"limit": 0}]
)
def test_a_search_that_needs_no_hidden_record_is_complete(channel, fields):
    assert not any(one.progress.failures for one in search(channel, **fields))


def test_a_tail_says_which_transaction_it_waits_for(channel):
    tail = search(channel, follow=True)
    progress = next(one.progress for one in tail if one.progress.transaction_hints)
    tail.cancel()
    assert HIDDEN in progress.transaction_hints[0]
    assert progress.transaction_hints[0] in progress.warnings
    assert not progress.failures


def test_a_search_waits_for_a_transaction_but_not_for_the_next_one(cluster, channel, monkeypatch):
    monkeypatch.setattr(transaction_waits, "WAIT_MS", LIMIT_S * 1000)
    waiting, wait = threading.Event(), transaction_waits.TransactionWaits.wait

    async def noted_wait(waits, replicas):
        if replicas := list(replicas):
            asyncio.get_running_loop().call_soon(waiting.set)
        return await wait(waits, replicas)

    servers = cluster.bootstrap_servers
    with (
        mixed_log(servers, "busy") as first,
        Producer(bootstrap_servers=servers, transactional_id="second") as second,
    ):
        monkeypatch.setattr(transaction_waits.TransactionWaits, "wait", noted_wait)
        responses = search(channel, "busy")
        assert waiting.wait(LIMIT_S)
        second.begin_transaction()
        second.send_and_wait("busy", "later")
        first.commit_transaction()
        responses = list(responses)
        second.abort_transaction()
    assert [hit.record.offset for one in responses for hit in one.hits] == [*STABLE, *UNSTABLE]
    assert not responses[-1].progress.failures


def test_a_search_neither_matches_nor_counts_aborted_records(channel):
    assert not any(one.hits for one in search(channel, query="aborted"))
    counted = search(channel, count=search_pb.SearchCounting())
    assert sum(one.count for response in counted for one in response.counts) == len(STABLE)


def test_a_kafka_fetch_has_control_batches_and_lists_the_aborted_transactions(kafka):
    result = ask(kafka, KAFKA.fetch(0, version=KAFKA_FETCH, isolation_level=1))
    assert (result.last_stable_offset, result.high_watermark) == (7, 9)
    batches = kafka_batches_in([result.records])
    assert all(one.validate_crc() for one in batches)
    assert [one.base_offset for one in batches] == list(range(LAST_STABLE_OFFSET))
    assert [one.base_offset for one in batches if one.is_transactional] == [1, 2, 3, 4, 5]
    keys = {one.base_offset: next(iter(one)).key for one in batches if one.is_control_batch}
    assert keys == {2: b"\0\0\0\1", 5: b"\0\0\0\0"}
    [aborted] = result.aborted_transactions
    assert (aborted.producer_id, aborted.first_offset) == (batches[3].producer_id, 3)


@pytest.mark.parametrize(("offset", "firsts"), [(4, [3]), (6, [])])
def test_a_kafka_fetch_lists_a_transaction_only_if_it_has_its_records(kafka, offset, firsts):
    result = ask(kafka, KAFKA.fetch(offset, version=KAFKA_FETCH, isolation_level=1))
    assert [one.first_offset for one in result.aborted_transactions or ()] == firsts


def test_only_a_read_uncommitted_kafka_fetch_passes_the_last_stable_offset(kafka):
    held, free = (
        ask(kafka, KAFKA.fetch(LAST_STABLE_OFFSET, version=KAFKA_FETCH, isolation_level=level))
        for level in (1, 0)
    )
    assert not held.error_code
    assert not held.records
    assert [one.base_offset for one in kafka_batches_in([free.records])] == list(UNSTABLE)


@pytest.mark.parametrize(("level", "expected"), [(1, [7, 6, -1, 6]), (0, [9, 6, 7, 8])])
def test_kafka_offset_lookups_follow_the_isolation_level(kafka, level, expected):
    times = (KAFKA_LATEST, 6000, 7000, KAFKA_MAX_TIMESTAMP)
    requests = [replace(KAFKA.list_offsets(one), isolation_level=level) for one in times]
    assert [ask(kafka, one).offset for one in requests] == expected


def test_an_unknown_isolation_level_is_rejected(stub, kafka):
    with pytest.raises(grpc.RpcError, match="there is no level 9"):
        look_up(stub, 9, latest=True)
    with pytest.raises(grpc.RpcError, match="there is no level 9"):
        subscribed(stub, isolation_level=9)
    for request in (KAFKA.fetch(0, version=KAFKA_FETCH), KAFKA.list_offsets(KAFKA_LATEST)):
        result = ask(kafka, replace(request, isolation_level=9))
        assert result.error_code == ErrorCode.invalid_request


def test_reading_a_partition_without_transactions_does_no_work_for_them(
    cluster, stub, kafka, monkeypatch
):
    calls, stable_offset = [], Log.stable_offset
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("plain", "value", partition=0).result()

    def counted(log, high_watermark):
        if log.written_end_offset == 1:  # This excludes the partitions of other tests.
            calls.append(log)
        return stable_offset(log, high_watermark)

    monkeypatch.setattr(Log, "stable_offset", counted)
    monkeypatch.setattr(reader, "AbortedBatches", calls.append)
    with consumer_of(cluster, "plain") as consumer:
        assert read(consumer, 1) == ["value"]
    assert subscribed(stub, "plain", start=EARLIEST, stop=LATEST) == {0: "value"}
    request = Requests("plain", bytes(16)).fetch(0, version=KAFKA_FETCH, isolation_level=1)
    wait_until(lambda: ask(kafka, request).records)
    assert calls == []
