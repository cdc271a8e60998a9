"""Searches and standing queries on a broker whose older lines are only in the archive."""

import asyncio
import time
from functools import partial
from random import Random

import pytest
from msgspec.structs import replace

from millstream.v1 import search_service_pb2_grpc as pb_grpc
from millstream.v1.search_fields_pb2 import ListFieldsRequest
from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.search.gather import leaders
from millstream_server.search.scan.sealed import group_schemas
from millstream_server.search.scan.sealed.scanner import SealedScanner
from millstream_server.search.standing.service import StandingQueries, past_series
from millstream_server.search.standing.windows.model import StandingQuery
from millstream_server.search.workers import Workers
from tests.fakes import archiving_brokers
from tests.fakes.archiving_brokers import NEVER_MS, ArchivingBrokers
from tests.fakes.broker_node import with_config
from tests.fakes.event_batches import without_notes
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.standing_cluster import outcome, span_line
from tests.unit.millstream_server.search.scan.test_sealed_results import (
    random_record,
    random_request,
)
from tests.unit.millstream_server.search.test_sealed_service import Worker
from tests.unit.millstream_server.search.test_service import (
    call,
    lines,
    next_hits,
    publish,
    search,
)
from tests.waiting import LIMIT_S, until

pytestmark = pytest.mark.slow

ALL = list(range(40))
DAY_MS = 86_400_000
YEAR_MS = 365 * DAY_MS


class Tiers(ArchivingBrokers):
    async def add_segment(self, records):
        await publish(self.leader, records, per_batch=len(records))
        await until(lambda: self.head().get("end_offset") == self.log.end_offset)

    async def fill(self, segments=4):
        """Archive segments of ten lines. The timestamp of a line is NOW_MS plus its offset."""
        for at in range(0, 10 * segments, 10):
            await self.add_segment(lines(*[b"request failed"] * 10, time_ms=NOW_MS + at))

    async def evict_before(self, offset):
        evict = partial(self.log.retention.evict_before, offset)
        await run_on_writer(self.leader.app.writer, self.log, evict)
        assert self.log.local_start_offset == offset

    async def restart(self, **archive):
        await self.leader.stop()
        await self.start(**{"read_stall_ms": NEVER_MS, **archive})
        await self.elect(1)

    async def offsets(self, **fields):
        """Return the offsets of the hits, and the failures."""
        hits, self.last = await search(self.leader, **fields)
        return [hit.record.offset for hit in hits], list(self.last.progress.failures)

    def object_key(self, segment, kind):
        return self.folder.key(self.segments()[segment][kind]["name"])

    def downloaded(self):
        """Return the numbers of the segments whose Parquet file was read."""
        numbers, requests = range(len(self.segments())), self.store.requests
        return [at for at in numbers if ("get", self.object_key(at, "parquet")) in requests]


@pytest.fixture
def worker(monkeypatch):
    monkeypatch.setattr(Workers, "run", (fake := Worker()).run)
    return fake


@pytest.fixture
async def tiers(tmp_path, monkeypatch, worker):
    """Segments do not merge, and a search that retries a call times out."""
    monkeypatch.setattr(archiving_brokers, "with_config", partial(with_config, seal_file_bytes=100))
    monkeypatch.setattr(leaders, "_RETRY_S", 2 * LIMIT_S)
    tiers = Tiers(tmp_path)
    await tiers.start(read_stall_ms=NEVER_MS)
    yield tiers
    await tiers.stop()


@pytest.fixture
async def evicted(tiers):
    """Only the offsets from 30 to 39 are local."""
    await tiers.fill()
    await tiers.evict_before(30)
    return tiers


async def results_of(node, requests):
    results, stub = [], pb_grpc.SearchServiceStub(node.channel)
    for request in requests:
        cursor = b""
        for _ in range(3 if request.get("limit") else 1):
            responses = [response async for response in call(node, cursor=cursor, **request)]
            results.append([item for each in responses for item in (*each.hits, *each.counts)])
            cursor = responses[-1].cursor
            assert not responses[-1].progress.failures
    fields = stub.ListFields(ListFieldsRequest(topics=["logs"], fields=["level", "status", "ms"]))
    patterns = stub.ListPatterns(ListPatternsRequest(topics=["logs"]))
    results.append([response.list async for response in fields][-1])
    results.append([pattern async for response in patterns for pattern in response.patterns])
    return results


@pytest.mark.full
async def test_hits_pages_statistics_fields_and_patterns_do_not_depend_on_the_tier(tiers):
    random = Random(1)
    records = [random_record(random, offset, 0.1) for offset in range(300)]
    for at in range(0, 300, 50):
        await tiers.add_segment(records[at : at + 50])
    assert tiers.head()["pages"]
    requests = [random_request(random, records) for _ in range(15)] + [
        {"count": {"fields": ["level"], "statistics": ["p95(ms)", "sum(ms)"]}},
        {"offsets": {"start_offset": 195, "end_offset": 205}},
    ]
    expected = await results_of(tiers.leader, requests)
    assert all(expected[-4:])
    assert tiers.downloaded() == []
    await tiers.evict_before(200)
    assert await results_of(tiers.leader, requests) == expected
    await tiers.evict_before(300)
    await tiers.restart(cache_bytes=20_000)
    assert await results_of(tiers.leader, requests) == expected


async def test_a_time_range_or_a_limit_downloads_only_the_segments_that_it_needs(evicted):
    assert await evicted.offsets(newest_first=True, limit=10) == (ALL[:29:-1], [])
    assert evicted.downloaded() == []
    asked = {"since": str(NOW_MS + 10), "until": str(NOW_MS + 20)}
    assert await evicted.offsets(**asked) == (ALL[10:20], [])
    assert evicted.downloaded() == [1]


async def test_more_archived_segments_than_local_ones_are_read_at_once(tiers):
    for _ in range(8):
        await tiers.add_segment(lines(*[b"request failed"] * 10))
    await tiers.evict_before(80)
    holds = [tiers.store.hold("get", tiers.object_key(at, "parquet")) for at in range(8)]
    searching = asyncio.create_task(tiers.offsets())
    await until(lambda: all(hold.reached.is_set() for hold in holds))
    for hold in holds:
        hold.release()
    assert len((await searching)[0]) == 80


async def test_recent_lines_need_no_archive_even_after_a_restart(evicted):
    evicted.bucket.objects = {
        key: data for key, data in evicted.bucket.objects.items() if "markers" in key
    }
    await evicted.restart()
    evicted.store.faults.hang = 1
    assert await evicted.offsets(since=str(NOW_MS + 30)) == (ALL[30:], [])
    assert await evicted.offsets(newest_first=True, limit=10) == (ALL[:29:-1], [])


@pytest.mark.parametrize("fault", ["down", "hang"])
async def test_an_outage_leaves_the_local_lines_and_is_reported(evicted, fault):
    await evicted.restart(read_stall_ms=20)
    setattr(evicted.store.faults, fault, True)
    offsets, [failure] = await evicted.offsets()
    assert (offsets, failure.permanent) == (ALL[30:], True)
    assert "older lines are left out, because the archive is unavailable" in failure.message
    responses = [response async for response in call(evicted.leader, count={})]
    assert [group.count for response in responses for group in response.counts] == [10]
    assert len(responses[-1].progress.failures) == 1
    following = call(evicted.leader, follow=True)
    assert (await next_hits(following, 10))[1].progress.failures
    await publish(evicted.leader, lines(b"new"))
    assert (await next_hits(following, 1))[0] == [b"new"]
    following.cancel()


async def test_a_search_does_not_try_every_segment_of_an_unavailable_archive(tiers):
    await tiers.fill(6)
    await tiers.evict_before(60)
    await tiers.offsets(query="level=error")  # This caches the manifest.
    tiers.leader.app.replicas.reader.archived.access.cache.forget("")
    tiers.store.requests.clear()
    for at in range(6):
        tiers.store.fail_next("get", tiers.object_key(at, "parquet"))
    offsets, failures = await tiers.offsets()
    assert (offsets, len(failures)) == ([], 1)
    assert 0 < len(tiers.downloaded()) < 6


async def test_a_cursor_continues_into_the_archive_after_an_outage(evicted):
    evicted.store.faults.down = True
    offsets, [failure] = await evicted.offsets(newest_first=True)
    assert (offsets, failure.permanent) == (ALL[:29:-1], False)
    evicted.store.faults.down = False
    assert await evicted.offsets(newest_first=True, cursor=evicted.last.cursor) == (ALL[29::-1], [])


@pytest.mark.sampled
@pytest.mark.parametrize("is_missing", [False, True])
@pytest.mark.parametrize("kind", ["parquet", "index"])
async def test_a_lost_object_is_reported_and_hides_only_its_own_rows(evicted, kind, is_missing):
    key = evicted.object_key(1, kind)
    data = evicted.bucket.objects.pop(key)
    if not is_missing:
        evicted.bucket.objects[key] = bytes(200) + data[200:]
    offsets, failures = await evicted.offsets(query="request")
    if kind == "index":
        assert (offsets, failures) == (ALL, [])
    else:
        assert offsets == ALL[:10] + ALL[20:]
        assert key in failures[0].message
    [problem] = evicted.leader.app.replicas.reader.archived.problems.found
    assert key in problem.message
    assert evicted.log.failure is None


async def test_an_eviction_during_a_scan_causes_neither_a_failure_nor_a_pause(tiers, worker):
    await tiers.fill()
    worker.interruptions.append(partial(tiers.evict_before, 40))
    assert await tiers.offsets() == (ALL, [])
    assert tiers.downloaded()


async def test_a_trim_during_a_download_loses_only_the_deleted_records(evicted):
    key = evicted.object_key(0, "parquet")
    hold = evicted.store.hold("get", key)
    searching = asyncio.create_task(evicted.offsets())
    await hold.reached.wait()
    await evicted.trim(5)
    await until(lambda: key not in evicted.bucket.objects)
    hold.release()
    offsets, [failure] = await searching
    assert offsets == ALL[5:]
    assert "offsets 0 to 4 were deleted" in failure.message
    assert not evicted.leader.app.replicas.reader.archived.problems.found


async def test_an_outage_delays_only_the_alert_windows_that_reach_into_the_archive(evicted):
    now_ms = NOW_MS // 60_000 * 60_000 + 600_000
    await publish(evicted.leader, lines(b"request failed", time_ms=now_ms - 1))
    evicted.store.faults.down = True
    queries = StandingQueries(evicted.leader.app.search.context)
    query = partial(StandingQuery, topics=("logs",), query="request", step_ms=1000)
    short = queries.put("short", query(window_ms=60_000), Caller("", ""))
    long = queries.put("long", query(window_ms=900_000), Caller("", ""))
    try:
        queries.advance(now_ms, now_ms)
        await until(lambda: outcome(long.window(now_ms)) == (11, "unavailable"))
        assert outcome(short.window(now_ms)) == (1,)
        evicted.store.faults.down = False
        await queries.settled("long", LIMIT_S)
        assert outcome(long.window(now_ms)) == (41,)
        await until(lambda: evicted.head()["end_offset"] == 41)
        await evicted.evict_before(41)
        samples = short.newest_lines(short.window(now_ms), ())
        assert [hit.record.offset for hit in await queries.read_lines(samples, LIMIT_S)] == [40]
    finally:
        await queries.close()


async def test_alerts_find_long_spans_in_both_tiers_and_skip_them_by_their_append_times(tiers):
    hour_ms, now_ms = 3_600_000, int(time.time()) * 1000
    start_ms = now_ms - 3 * hour_ms
    for _ in range(4):
        span = span_line(start_ms, 3 * hour_ms).encode()
        await tiers.add_segment(lines(*[span] * 10, time_ms=start_ms))
    await tiers.evict_before(20)
    tiers.metadata.change(replace(tiers.metadata.image, metadata_version=LATEST_VERSION))
    log_topics = LogTopics(trace_patterns=("logs",))
    context = replace(tiers.leader.app.search.context, log_topics=log_topics)
    query = StandingQuery(topics=("logs",), query="level=error", window_ms=1000, step_ms=1000)

    async def window_at(end_ms):
        series = await past_series(context, query, Caller("", ""), end_ms, end_ms)
        return outcome(series.window(end_ms))

    assert await window_at(now_ms + hour_ms) == (0,)
    assert not tiers.downloaded()
    assert await window_at(now_ms + 1000) == (40,)


async def add_segments_with_wrong_clocks(tiers, now_ms):
    """Segment N has eight lines from 5 - N days ago, and one each from a year before and after."""
    for number in range(5):
        time_ms = now_ms - (5 - number) * DAY_MS
        await tiers.add_segment(
            lines(b"request failed", time_ms=time_ms + YEAR_MS)
            + lines(*[b"request failed"] * 8, time_ms=time_ms)
            + lines(b"request failed", time_ms=time_ms - YEAR_MS)
        )


def around(time_ms):
    return {"since": str(time_ms - 1000), "until": str(time_ms + 1000)}


async def test_lines_with_a_wrong_year_make_no_search_read_other_segments(tiers, worker):
    await add_segments_with_wrong_clocks(tiers, NOW_MS)
    await until(lambda: all(each.periods_ms for each in tiers.log.segments.all[:-1]))
    for evicted_end in (0, 50):
        if evicted_end:
            await tiers.evict_before(evicted_end)
        worker.tasks.clear()
        time_ms = NOW_MS - 3 * DAY_MS
        assert await tiers.offsets(**around(NOW_MS)) == ([], [])
        assert await tiers.offsets(**around(time_ms)) == ([*range(21, 29)], [])
        assert await tiers.offsets(**around(time_ms + YEAR_MS)) == ([20], [])
        assert await tiers.offsets(**around(time_ms - YEAR_MS)) == ([29], [])
        assert {task.request.start_offset for task in worker.tasks} == {20}
    assert await tiers.offsets(until=str(NOW_MS), newest_first=True, limit=1) == ([48], [])
    assert await tiers.offsets(since=str(NOW_MS - 6 * DAY_MS), limit=1) == ([1], [])
    assert tiers.downloaded() == [0, 2, 4]
    assert await tiers.offsets(since=str(NOW_MS)) == ([0, 10, 20, 30, 40], [])


async def test_recent_searches_and_alerts_need_no_archive_despite_lines_from_the_future(tiers):
    # The clock of the queries is an hour ahead, so that the evicted lines have arrived long ago.
    now_ms = int(time.time()) * 1000 + 3_600_000
    await add_segments_with_wrong_clocks(tiers, now_ms)
    await tiers.evict_before(20)
    await tiers.evict_before(50)
    await tiers.restart()
    tiers.leader.app.replicas.reader.archived.access.cache.forget("")
    tiers.store.faults.down = True
    assert await tiers.offsets(**around(now_ms)) == ([], [])
    queries = StandingQueries(tiers.leader.app.search.context)
    query = partial(StandingQuery, topics=("logs",), query="request", step_ms=1000)
    short = queries.put("short", query(window_ms=60_000), Caller("", ""))
    try:
        queries.advance(now_ms, now_ms)
        await queries.settled("short", LIMIT_S)
        assert outcome(short.window(now_ms)) == (0,)
        assert tiers.downloaded() == []
        tiers.store.faults.down = False
        long = queries.put("long", query(window_ms=7_200_000), Caller("", ""))
        queries.advance(now_ms, now_ms)
        await queries.settled("long", LIMIT_S)
        assert outcome(long.window(now_ms)) == (5,)
    finally:
        await queries.close()


async def test_old_archived_values_are_examined_for_schemas_only_once(tiers, monkeypatch):
    with without_notes():
        await tiers.add_segment(lines(b"\0\0\0\0request failed", time_ms=NOW_MS))
    await tiers.fill(1)
    await tiers.evict_before(1)
    examined, examine, scan = [], group_schemas.examined_note, SealedScanner.pausing_scan

    def noting(file, number, **options):
        examined.append(number)
        return examine(file, number, **options)

    def in_new_worker(scanner, *args):
        return scan(SealedScanner(scanner._files), *args)

    monkeypatch.setattr(group_schemas, "examined_note", noting)
    monkeypatch.setattr(SealedScanner, "pausing_scan", in_new_worker)
    assert await tiers.offsets(query="nowhere-to-be-found") == ([], [])
    assert examined
    examined.clear()
    assert await tiers.offsets(query="nowhere-to-be-found") == ([], [])
    assert len((await tiers.offsets(query="request"))[0]) == 11
    assert not examined
