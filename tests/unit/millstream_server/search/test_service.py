"""`Search` on brokers with real logs and real workers."""

import asyncio
import os
import signal
from collections import Counter
from pathlib import Path
from random import Random
from types import SimpleNamespace

import grpc
import pytest
from msgspec import structs

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import errors_pb2
from millstream.v1 import search_service_pb2 as pb
from millstream.v1 import search_service_pb2_grpc as pb_grpc
from millstream_protocol.v1 import partition_search_service_pb2 as leader_pb
from millstream_protocol.v1 import partition_search_service_pb2_grpc as leader_grpc
from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanRequest
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.runtime.rpc.grpc_server import make_server
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.transport.server_call import ServerCall
from millstream_server.search.gather.leaders import Leaders
from millstream_server.storage.segment.segment import Segment
from millstream_server.storage.segment.time_index import NO_TIMESTAMP_MS
from tests.cluster.process_status import own_workers
from tests.fakes.broker_node import with_config
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.search_reference import random_query, random_records, record_of
from tests.waiting import LIMIT_S, until

pytestmark = pytest.mark.slow

SMALL = with_config(
    search_chunk_bytes=8192, search_memory_bytes=8192, search_workers=1, search_failover_ms=100
)
KEPT = {"retention_ms": "-1", "segment_bytes": "65536"}


@pytest.fixture
async def node(manual_sealing, start_broker):
    return await start_broker(config=SMALL)


def call(node, topics=("logs",), **fields):
    request = pb.SearchRequest(topics=topics, **fields)
    return pb_grpc.SearchServiceStub(node.channel).Search(request, timeout=LIMIT_S)


async def search(node, topics=("logs",), **fields):
    """Return the hits and the last response."""
    responses = [one async for one in call(node, topics, **fields)]
    return [hit for one in responses for hit in one.hits], responses[-1]


async def error_from(node, topics=("logs",), **fields):
    with pytest.raises(grpc.RpcError) as raised:
        await search(node, topics, **fields)
    return error_of(raised.value)


async def publish(node, records, topic="logs", partition=0, per_batch=40):
    for start in range(0, len(records), per_batch):
        request = broker_pb.PublishRequest(topic=topic, partition=partition)
        for _, time_ms, key, value, headers in records[start : start + per_batch]:
            pairs = [{"name": name, "value": content} for name, content in headers]
            request.records.add(timestamp_ms=time_ms, key=key, value=value, headers=pairs)
        await node.stub.Publish(request)


def lines(*values, time_ms=NOW_MS):
    return [(0, time_ms + index, None, value, []) for index, value in enumerate(values)]


def values_of(hits):
    return [hit.record.value for hit in hits]


async def next_hits(responses, count):
    hits = []
    while len(hits) < count:
        response = await responses.read()
        hits += response.hits
    return values_of(hits), response


def workers():
    return own_workers("search.worker")


@pytest.mark.full
@pytest.mark.usefixtures("manual_sealing")
async def test_any_broker_merges_all_partitions_by_time_and_pages_with_a_cursor(start_broker):
    first, second = [await start_broker(number, config=SMALL) for number in (1, 2)]
    random, stored = Random(1), []
    configs = {name.replace("_", "."): value for name, value in KEPT.items()}
    for topic, leaders in (("logs.a", [1, 2]), ("logs.b", [2]), ("other", [1])):
        first.metadata.create_topic(topic, leaders, configs)
        for number in range(len(leaders)):
            records = random_records(random, range(600), spread_ms=400)
            await publish(first, records, topic, number)
            stored += [(one[1], topic, number, one) for one in records if topic != "other"]
    assert len(first.replica("logs.a").log.segments.all) > 1
    for turn in range(8):
        query, newest_first = random_query(random, 1), bool(turn % 2)
        since_ms, until_ms = (
            NOW_MS + random.choice((-999, 450)),
            NOW_MS + random.choice((500, 9999)),
        )
        asked = {"query": query.text, "since": str(since_ms), "until": str(until_ms)}
        hits, cursor = [], b""
        while True:
            page, last = await search(
                random.choice((first, second)),
                ["logs.*"],
                **asked,
                newest_first=newest_first,
                limit=250,
                cursor=cursor,
            )
            hits, cursor = hits + page, last.cursor
            if not last.progress.limit_reached:
                break
        expected = [
            one for one in stored if since_ms <= one[0] < until_ms and query.matches(one[3])
        ]
        found = [(h.record.timestamp_ms, h.topic, h.record.partition, record_of(h)) for h in hits]
        assert found == sorted(expected, reverse=newest_first), query.text
        assert (last.progress.partitions_done, last.progress.partitions_total) == (3, 3)
        assert (last.progress.bytes_remaining, last.progress.failures) == (0, [])


async def test_the_time_index_limits_what_is_read(node):
    await node.lead("logs", **KEPT)
    await publish(node, lines(*(b"line %04d " % number * 10 for number in range(4000))))
    size_bytes = node.replica("logs").log.size_bytes
    hits, last = await search(node, since=str(NOW_MS + 3990))
    assert len(hits) == 10
    assert 0 < last.progress.bytes_searched < size_bytes / 20
    hits, last = await search(node, newest_first=True, limit=3)
    assert [hit.record.offset for hit in hits] == [3999, 3998, 3997]
    assert last.progress.limit_reached
    assert node.scrape("millstream_search_scanned_bytes_total") < size_bytes / 4


@pytest.mark.sampled
@pytest.mark.parametrize("newest_first", [False, True])
async def test_since_is_inclusive_and_until_is_exclusive_at_every_record(node, newest_first):
    """Some of the records are the last of a batch, a chunk, a segment or the log."""
    await node.lead("logs", **KEPT)
    await publish(node, lines(*[b"x" * 5000] * 30), per_batch=2)
    assert len(node.replica("logs").log.segments.all) > 2
    for offset in range(30):
        asked = {"since": str(NOW_MS + offset), "until": str(NOW_MS + offset + 1)}
        hits, _ = await search(node, newest_first=newest_first, **asked)
        assert [hit.record.offset for hit in hits] == [offset]


@pytest.mark.sampled
@pytest.mark.parametrize("newest_first", [False, True])
async def test_a_cursor_continues_among_records_with_the_same_timestamp(node, newest_first):
    await node.lead("logs", 2, **KEPT)
    records = [(0, NOW_MS + offset // 5, None, b"x" * 9000, []) for offset in range(10)]
    for partition in (0, 1):
        await publish(node, records, partition=partition, per_batch=2)
    expected = [(NOW_MS + offset // 5, number, offset) for number in (0, 1) for offset in range(10)]
    cursor = b""
    for place in sorted(expected, reverse=newest_first):
        [hit], last = await search(node, newest_first=newest_first, limit=1, cursor=cursor)
        assert (hit.record.timestamp_ms, hit.record.partition, hit.record.offset) == place
        cursor = last.cursor


async def test_partitions_with_only_older_records_are_not_scanned(node):
    count = 30
    node.metadata.create_topic("logs", [1] * count, {"retention.ms": "-1"})
    for number in range(count):
        # The last record of a partition is not its newest one.
        for time_ms in (NOW_MS + number * 7 % count, NOW_MS - 1):
            await publish(node, lines(b"x" * 1000, time_ms=time_ms), partition=number)
    size_bytes = count * node.replica("logs").log.size_bytes
    newest = [NOW_MS + count - 1, NOW_MS + count - 2]
    hits, last = await search(node, since=str(newest[1]))
    assert [hit.record.timestamp_ms for hit in hits] == newest[::-1]
    assert last.progress.partitions_done == count
    assert last.progress.bytes_searched == 2 * size_bytes // count
    hits, last = await search(node, newest_first=True, limit=2)
    assert [hit.record.timestamp_ms for hit in hits] == newest
    rest, _ = await search(node, newest_first=True, cursor=last.cursor)
    assert len({(hit.record.partition, hit.record.offset) for hit in hits + rest}) == 2 * count
    assert len(rest) == 2 * count - 2


async def test_a_newest_first_search_begins_with_the_partition_that_has_the_newest_record(node):
    count = 30
    node.metadata.create_topic("logs", [1] * count, {"retention.ms": "-1"})
    for number in range(count):
        await publish(node, lines(b"x" * 1000, time_ms=NOW_MS - number), partition=number)
    responses = [one async for one in call(node, newest_first=True, limit=1)]
    assert responses[0].progress.reached_ms == NOW_MS
    assert [hit.record.partition for one in responses for hit in one.hits] == [0]


async def test_a_compacted_topic_yields_only_its_remaining_records(start_broker):
    node = await start_broker(
        config=with_config(search_chunk_bytes=8192, compaction_interval_ms=20)
    )
    await node.lead("logs", cleanup_policy="compact", min_cleanable_dirty_ratio="0", **KEPT)
    records = [(n, NOW_MS + n, b"%d" % (n % 300), b"hit " * 50, []) for n in range(2000)]
    await publish(node, records)
    log = node.replica("logs").log
    await until(lambda: log.size_bytes < 200_000)
    hits, last = await search(node, query="hit")
    found = list(map(record_of, hits))
    assert found[-300:] == records[-300:]
    assert len(found) < 1000
    assert all(one == records[one[0]] for one in found)
    assert not last.progress.failures


async def test_append_times_are_searched_if_the_topic_uses_them(node):
    await node.lead("logs", message_timestamp_type="LogAppendTime")
    await publish(node, lines(b"old clock", time_ms=1000))
    hits, _ = await search(node, since="1h")
    assert values_of(hits) == [b"old clock"]


async def test_counts_are_sorted_by_bucket_and_size(node):
    await node.lead("logs", **KEPT)
    await publish(
        node, lines(*[b'{"service": "a"}', b'{"service": "b"}', b"x", b"service=b"] * 500)
    )
    count = {"fields": ["service", "@topic"], "interval_ms": 1000, "origin_ms": NOW_MS}
    responses = [one async for one in call(node, count=count)]
    counts = [(c.bucket_start_ms - NOW_MS, *c.values, c.count) for r in responses for c in r.counts]
    groups = (("b", "logs", 500), ("", "logs", 250), ("a", "logs", 250))
    assert counts == [(start_ms, *group) for start_ms in (0, 1000) for group in groups]


async def test_too_many_groups_are_an_error(node):
    await node.lead("logs", **KEPT)
    await publish(node, lines(*(b"id=%0100d" % number for number in range(200))))
    assert "too many groups" in (await error_from(node, count={"fields": ["id"]})).message


async def test_a_tail_shows_the_newest_hits_and_then_new_ones_from_new_topics(node):
    await node.lead("logs.a", **KEPT)
    await publish(node, lines(b"hit 1", b"hit 2", b"miss", b"hit 3"), "logs.a")
    asked = {"query": "hit", "follow": True, "newest_first": True, "since": str(NOW_MS)}
    responses = call(node, ["logs.*"], limit=2, **asked)
    values, last = await next_hits(responses, 2)
    assert (values, last.progress.following) == ([b"hit 3", b"hit 2"], False)
    await node.lead("logs.b", **KEPT)
    await publish(node, lines(b"miss", b"late hit", b"later hit", time_ms=5), "logs.b")
    values, last = await next_hits(responses, 2)
    assert (values, last.progress.following) == ([b"late hit", b"later hit"], True)
    responses.cancel()
    await publish(node, lines(b"hit while away"), "logs.a")
    responses = call(node, ["logs.*"], cursor=last.cursor, **asked)
    assert (await next_hits(responses, 1))[0] == [b"hit while away"]
    node.metadata.delete_topic("logs.b")
    while not (failures := (await responses.read()).progress.failures):
        pass
    assert [(one.topic, one.message) for one in failures] == [("logs.b", "the topic was deleted")]
    while (progress := (await responses.read()).progress).failures:
        pass
    assert progress.partitions_total == 1
    responses.cancel()


async def test_a_partition_without_a_leader_is_reported_and_its_cursor_retries_it(node):
    await node.lead("logs", 2, **KEPT)
    await publish(node, lines(b"zero"), partition=0)
    await publish(node, lines(b"one"), partition=1)
    node.metadata.change_partition("logs", 0, leader_id=None, leader_epoch=2)
    hits, last = await search(node)
    assert values_of(hits) == [b"one"]
    [failure] = last.progress.failures
    assert (failure.partition, failure.error) == (0, errors_pb2.ERROR_REASON_LEADER_NOT_AVAILABLE)
    assert last.progress.partitions_done == 1
    node.metadata.change_partition("logs", 0, leader_id=1, leader_epoch=3)
    await node.until_leading("logs", 2)
    hits, last = await search(node, cursor=last.cursor)
    assert (values_of(hits), last.progress.failures) == ([b"zero"], [])


async def test_only_one_search_waits_the_full_time_until_the_next_election(node, monkeypatch):
    now_ms = [0]
    clock = SimpleNamespace(monotonic_ms=lambda: now_ms[0])
    find_leader, start = Leaders._leader, Leaders.__init__

    def slow_attempt(leaders, partition):
        now_ms[0] += 4
        return find_leader(leaders, partition)

    def with_clock(leaders, context, caller):
        start(leaders, structs.replace(context, clock=clock), caller)

    async def waits_in_full():
        before_ms = now_ms[0]
        _, last = await search(node)
        assert len(last.progress.failures) == 1
        return now_ms[0] - before_ms >= 100

    monkeypatch.setattr(Leaders, "_leader", slow_attempt)
    monkeypatch.setattr(Leaders, "__init__", with_clock)
    await node.lead("logs", **KEPT)
    node.metadata.change_partition("logs", 0, leader_id=None, leader_epoch=2)
    assert [await waits_in_full(), await waits_in_full()] == [True, False]
    node.metadata.change_partition("logs", 0, leader_id=None, leader_epoch=4)
    assert await waits_in_full()


async def test_records_that_were_deleted_before_their_turn_are_reported(node):
    await node.lead("logs", **KEPT)
    await publish(node, lines(b"a", b"b", b"c"))
    _, last = await search(node, newest_first=True, limit=1)
    deletion = {"topic": "logs", "before_offset": 1}
    await node.stub.DeleteRecords(broker_pb.DeleteRecordsRequest(deletions=[deletion]))
    hits, last = await search(node, newest_first=True, cursor=last.cursor)
    assert values_of(hits) == [b"b"]
    assert "offsets 0 to 0 were deleted" in last.progress.failures[0].message


async def test_a_corrupt_segment_is_reported_and_takes_its_log_offline(node):
    await node.lead("logs", **KEPT)
    await publish(node, lines(b"needle"))
    log = node.replica("logs").log
    path = Path(log.segments.active.store.path)
    path.write_bytes(path.read_bytes().replace(b"needle", b"noodle"))  # noqa: ASYNC240
    hits, last = await search(node, query="needle")
    assert (hits, len(last.progress.failures)) == ([], 1)
    assert log.failure is not None


async def test_workers_have_a_low_priority_are_replaced_and_stop_with_the_broker(start_broker):
    node = await start_broker(config=with_config(search_workers=1))
    await node.lead("logs", **KEPT)
    await publish(node, lines(b"a"))
    assert workers() == []
    await search(node)
    [worker] = workers()
    assert os.getpriority(os.PRIO_PROCESS, worker) == min(19, os.nice(0) + 10)
    os.kill(worker, signal.SIGKILL)
    assert values_of((await search(node))[0]) == [b"a"]
    await node.stop()
    assert workers() == []


async def test_a_cancelled_search_frees_its_slot_and_its_worker(start_broker):
    node = await start_broker(config=with_config(search_workers=1, searches_max=1))
    await node.lead("logs", **KEPT)
    await publish(node, lines(b"a"))
    await search(node)
    [worker] = workers()
    os.kill(worker, signal.SIGSTOP)  # This stands for a scan that takes very long.
    responses = call(node)
    await responses.read()
    await responses.read()
    assert (await error_from(node)).reason == "THROTTLED"
    responses.cancel()
    await until(lambda: worker not in workers())
    assert values_of((await search(node))[0]) == [b"a"]


@pytest.mark.parametrize("is_writing", [False, True])
async def test_a_stopping_broker_ends_a_tail(node, monkeypatch, is_writing):
    began = asyncio.Event()

    async def write(call, response):
        if response.progress.following:
            began.set()
            if is_writing:  # as if the client had stopped reading
                await asyncio.Event().wait()

    monkeypatch.setattr(ServerCall, "write", write)
    await node.lead("logs")
    server = make_server()  # grpcio's server cannot send a status after a cancelled write
    node.app.register(CallTable(server))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        ended = asyncio.ensure_future(error_from(SimpleNamespace(channel=channel), follow=True))
        await began.wait()
        node.app._servicer.end_streams()
        assert (await ended).reason == "NODE_SHUTTING_DOWN"
    await server.stop(0)


async def test_invalid_requests_name_the_mistake(node):
    await node.lead("logs")
    _, last = await search(node)
    error = await error_from(node, query="level>=error (a")
    assert (error.reason, error.metadata["position"]) == ("INVALID_REQUEST", "13")
    for topics, fields, message in (
        ([], {}, "at least one topic"),
        (["log"], {}, "there is no topic 'log'"),
        (["logs", "x*"], {}, "no topic matches 'x*'"),
        (["logs[a"], {}, "not a glob pattern"),
        (["l[z-a]"], {}, "not a glob pattern"),
        (["logs"], {"since": "soon"}, "since: 'soon' is not a time"),
        (["logs"], {"since": "1M"}, "since: the M in '1M' is ambiguous"),
        (["logs"], {"until": "-1h30M"}, "until: the M in"),
        (["logs"], {"since": "1h", "until": "2h"}, "until: must be later"),
        (["logs"], {"since": "1h", "until": "1h"}, "until: must be later"),
        (["logs"], {"until": "now", "follow": True}, "cannot be combined with until"),
        (["logs"], {"count": {}, "limit": 1}, "cannot be combined with limit"),
        (["logs"], {"cursor": b"\xff"}, "not the cursor of a search"),
        (["logs"], {"cursor": last.cursor, "query": "a"}, "another query"),
    ):
        assert message in (await error_from(node, topics, **fields)).message


async def test_deleted_records_are_reported_even_if_the_scan_is_retried(node):
    await node.lead("logs", **KEPT)
    await publish(node, lines(b"a", b"b", b"c"))
    _, last = await search(node, limit=0)
    deletion = {"topic": "logs", "before_offset": 1}
    await node.stub.DeleteRecords(broker_pb.DeleteRecordsRequest(deletions=[deletion]))
    await search(node)
    [worker] = workers()
    os.kill(worker, signal.SIGKILL)
    hits, last = await search(node, cursor=last.cursor)
    assert values_of(hits) == [b"b", b"c"]
    assert ["were deleted" in one.message for one in last.progress.failures] == [True]


async def test_a_failure_of_the_stored_search_is_still_listed_when_following_begins(node):
    await node.lead("logs", **KEPT)
    node.metadata.change_partition("logs", 0, leader_id=None, leader_epoch=2)
    responses = call(node, follow=True)
    while not (progress := (await responses.read()).progress).following:
        pass
    responses.cancel()
    assert len(progress.failures) == 1


async def tail_without_a_leader(node, **asked):
    """Return a tail that began while its partition had no leader, and its latest response."""
    node.metadata.change_partition("logs", 0, leader_id=None, leader_epoch=2)
    responses = call(node, **asked)
    while not (last := await responses.read()).progress.following:
        pass
    return responses, last


async def restore_leader(node):
    node.metadata.change_partition("logs", 0, leader_id=1, leader_epoch=3)
    await node.until_leading("logs", 1)


@pytest.mark.parametrize("reconnects", [False, True])
async def test_a_tail_returns_the_stored_hits_of_a_partition_that_comes_back(node, reconnects):
    await node.lead("logs", **KEPT)
    await publish(node, lines(b"too old", b"a", b"b"))
    asked = {"follow": True, "since": str(NOW_MS + 1)}
    responses, last = await tail_without_a_leader(node, **asked)
    if reconnects:
        responses.cancel()
        responses = call(node, cursor=last.cursor, **asked)
        last = await responses.read()
    assert [one.permanent for one in last.progress.failures] == [False]
    await restore_leader(node)
    values, last = await next_hits(responses, 2)
    assert (values, last.progress.failures) == ([b"a", b"b"], [])
    await publish(node, lines(b"late", time_ms=5))
    assert (await next_hits(responses, 1))[0] == [b"late"]
    responses.cancel()


@pytest.mark.parametrize(("newest_first", "rest"), [(False, [b"b", b"c"]), (True, [b"b", b"a"])])
async def test_a_tail_finishes_the_stored_hits_of_a_partition_that_failed_halfway(
    node, newest_first, rest
):
    await node.lead("logs", **KEPT)
    await publish(node, lines(b"too old", b"a", b"b", b"c"))
    asked = {"since": str(NOW_MS + 1), "newest_first": newest_first}
    _, last = await search(node, limit=1, **asked)
    responses, last = await tail_without_a_leader(node, follow=True, cursor=last.cursor, **asked)
    responses.cancel()
    await restore_leader(node)
    await publish(node, lines(b"late", b"later", time_ms=5))
    responses = call(node, follow=True, cursor=last.cursor, **asked)
    assert (await next_hits(responses, 4))[0] == [*rest, b"late", b"later"]
    responses.cancel()


@pytest.mark.parametrize(("limit", "losses"), [(100, [True]), (0, [])])
async def test_a_tail_with_a_limit_reports_that_earlier_lines_are_left_out(node, limit, losses):
    await node.lead("logs", **KEPT)
    await publish(node, lines(b"old", time_ms=5))
    responses, last = await tail_without_a_leader(node, follow=True, limit=limit)
    outage, *others = last.progress.failures
    assert not outage.permanent
    assert [one.permanent and "lines are left out" in one.message for one in others] == losses
    await restore_leader(node)
    await publish(node, lines(b"new", time_ms=1 << 42))
    assert (await next_hits(responses, 1))[0] == [b"new"]
    responses.cancel()


async def test_a_cursor_that_no_search_wrote_is_rejected(node):
    await node.lead("logs")
    _, last = await search(node)
    [known] = leader_pb.SearchCursor.FromString(last.cursor).topics
    for topic, message in (
        ({"name": "z" * 1000, "partitions": [{}]}, "not the cursor of a search"),
        ({"name": "logs", "topic_id": known.topic_id, "partitions": [{}]}, "not the cursor"),
        ({"name": "z", "partitions": [{}] * 5001}, "partitions that do not exist"),
    ):
        cursor = leader_pb.SearchCursor.FromString(last.cursor)
        cursor.topics.add(**topic)
        assert message in (await error_from(node, cursor=cursor.SerializeToString())).message


async def test_a_segment_whose_timestamps_cannot_be_loaded_is_scanned(node, monkeypatch):
    await node.lead("logs", **KEPT)
    await publish(node, lines(*[b"x" * 1000] * 200))
    # This is the state after compaction has removed the index that was just rebuilt.
    monkeypatch.setattr(Segment, "load_times", lambda *_: None)
    oldest = node.replica("logs").log.segments.all[0]
    oldest.max_timestamp_ms = oldest.append_timestamp_ms = NO_TIMESTAMP_MS
    assert len((await search(node, since=str(NOW_MS)))[0]) == 200


async def test_a_leader_does_not_take_a_kind_of_a_later_release_for_hits(node):
    with pytest.raises(grpc.RpcError, match="must be upgraded"):
        await leader_grpc.PartitionSearchServiceStub(node.channel).SearchSpan(SearchSpanRequest())


@pytest.mark.sampled
@pytest.mark.parametrize("text", [False, True])
async def test_only_interpreted_hits_have_fields_and_their_levels_match_a_count(node, text):
    node.metadata.create_topic("logs", [1], {"retention.ms": "-1"})
    await publish(node, random_records(Random(1), range(200)))
    interpreted, _ = await search(node, interpret=True, text=text)
    bare, _ = await search(node, text=text)
    assert not any(hit.HasField("line") for hit in bare)
    counted = [response async for response in call(node, count={"fields": ["level"]})]
    counts = {group.values[0]: group.count for response in counted for group in response.counts}
    assert counts == Counter(hit.line.standard_level or hit.line.level for hit in interpreted)


async def test_a_search_can_be_limited_to_some_offsets_of_one_partition(node):
    node.metadata.create_topic("logs", [1, 1], {"retention.ms": "-1"})
    await publish(node, lines(b"w", b"x", b"y", b"z"))
    await publish(node, lines(b"a", b"b", b"c", b"d"), partition=1)
    for start, end, expected in ((1, 3, b"bc"), (2, 99, b"cd"), (9, 99, b""), (3, 1, b"")):
        offsets = {"partition": 1, "start_offset": start, "end_offset": end}
        first, last = await search(node, offsets=offsets, limit=1)
        rest, last = await search(node, offsets=offsets, cursor=last.cursor)
        assert (b"".join(values_of(first + rest)), last.progress.failures) == (expected, [])
    assert "with offsets" in (await error_from(node, offsets=offsets, follow=True)).message
