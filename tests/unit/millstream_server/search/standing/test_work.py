"""Standing queries share their work, bound their memory, and do not starve one another."""

import asyncio

import pytest

from millstream_server.search.results.standing import collector, query_count
from millstream_server.search.results.standing.query_count import QueryCount
from millstream_server.search.scan.batches import source as batch_source
from millstream_server.search.scan.row_filter import RowFilter
from millstream_server.search.standing.reading import progress, scans
from millstream_server.search.standing.windows.grid import BucketGrid, bucket_of
from millstream_server.search.standing.windows.model import StandingQuery
from tests.fakes.standing_cluster import LATE_MS, START_MS, STEP_MS, outcome
from tests.waiting import until

DAY_MS = 86_400_000


@pytest.fixture(autouse=True)
def _only_the_query_slow_is_slow(monkeypatch):
    monkeypatch.setattr(QueryCount, "_is_late", lambda count, *_: count.filter.text == "slow")
    monkeypatch.setattr(collector, "_STEP_S", 1e9)


async def test_each_record_is_scanned_once_for_all_queries_even_after_an_election(leaders):
    log = leaders.add_partition()
    for epoch in range(2, 5):
        log.epoch_starts[epoch] = log.end_offset
        log.append(leaders.now_ms, "a b", "c")
        for word in "abc":
            leaders.put(word, query=word)
        await leaders.tick()
    await leaders.tick()
    scanned = [
        (each.start_offset, each.end_offset, len(each.standing.queries))
        for each in leaders.requests
    ]
    assert scanned == [(0, 2, 3), (2, 4, 3), (4, 6, 3)]


async def test_queries_with_the_same_filter_share_its_hits(leaders, monkeypatch):
    evaluations = []
    matches = RowFilter.matches

    def noted_matches(row_filter, rows):
        evaluations.append(len(rows))
        return matches(row_filter, rows)

    monkeypatch.setattr(RowFilter, "matches", noted_matches)
    leaders.add_partition().append(START_MS, "disk host=a", "disk host=b", "other host=a")
    total = leaders.put("total", query="disk")
    by_host = leaders.put("by host", query="disk", fields=("host",))
    now_ms = await leaders.tick()
    assert outcome(total.window(now_ms)) == (2,)
    assert sorted(group.labels for group in by_host.window(now_ms).groups.values()) == [
        ("a",),
        ("b",),
    ]
    assert evaluations == [3]


async def test_only_the_scans_of_stored_records_are_marked_as_a_backlog(leaders):
    log = leaders.add_partition()
    leaders.put()
    for _ in range(2):
        log.append(leaders.now_ms, "line")
        await leaders.tick()
    assert [request.standing.is_backlog for request in leaders.requests] == [True, False]


async def test_a_statistic_reports_skipped_values_once_its_stored_lines_are_read(leaders):
    for number in range(2):
        leaders.add_partition().append(START_MS, {"took": "long"}, {"took": number})
    series = leaders.put(statistic="avg(took)")
    leaders.holds = lambda request: request is not leaders.requests[0]
    now_ms = await leaders.tick(waits_for=[])
    await until(lambda: outcome(series.window(now_ms)) == (2, "loading"))
    assert series.warnings == []
    leaders.holds = lambda request: False
    await leaders.tick()
    [warning] = series.warnings
    assert "skipped 2 of 4 values" in warning


async def test_short_windows_are_complete_while_long_ones_are_loading(leaders, monkeypatch):
    monkeypatch.setattr(batch_source, "_STRETCH_BYTES", 16)
    for log in [leaders.add_partition() for _ in range(4)]:
        for age_ms in (DAY_MS // 2, DAY_MS // 4, 2000, 1000):
            log.append(START_MS - age_ms, "line")
    long, short = leaders.put("long", window_ms=DAY_MS), leaders.put(lookback_ms=DAY_MS)
    leaders.is_late, leaders.holds = lambda: True, lambda request: request.end_offset <= 2
    now_ms = await leaders.tick(waits_for=["rule"])
    assert outcome(short.window(now_ms)) == (8,)
    assert outcome(short.lookback(now_ms)) == outcome(long.window(now_ms)) == (8, "loading")
    assert (short.is_loading(now_ms), long.is_loading(now_ms)) == (False, True)
    log.append(now_ms, "new")
    assert outcome(short.window(await leaders.tick(waits_for=["rule"]))) == (9,)
    leaders.holds = lambda request: False
    assert outcome(long.window(await leaders.tick())) == (17,)


async def test_a_preferred_query_loads_before_the_others(leaders):
    for _ in range(7):
        leaders.add_partition().append(START_MS, "a b")
    rules = [leaders.put(word, query=word) for word in "ab"]
    leaders.holds = lambda request: True
    await leaders.tick(waits_for=[])
    await until(lambda: len(leaders.requests) == 3)
    leaders.queries.prefer("b")
    await until(lambda: rules[0].reader.coverage.pending != rules[1].reader.coverage.pending)
    leaders.holds = lambda request: False
    now_ms = await leaders.tick()
    scanned = ["".join(count.query for count in each.standing.queries) for each in leaders.requests]
    assert scanned == ["ab", "ab", "ab", *"bbbbaaaa"]
    assert [outcome(series.window(now_ms)) for series in rules] == [(7,), (7,)]


async def test_a_slow_query_falls_behind_alone_and_catches_up(leaders, monkeypatch):
    monkeypatch.setattr(scans, "_NEW_CHUNKS_MAX", 2)
    log, slow, fast = leaders.add_partition(), leaders.put("slow", query="slow"), leaders.put()
    await leaders.tick()
    leaders.holds = lambda request: [count.query for count in request.standing.queries] == ["slow"]
    for number in range(1, 6):
        log.append(leaders.now_ms, "slow", "slow")
        now_ms = await leaders.tick(waits_for=["rule"])
        assert outcome(fast.window(now_ms)) == (2 * number,)
        assert outcome(slow.window(now_ms)) == (1, "behind")
    assert len(slow.reader.coverage.pending) == 2
    leaders.holds = lambda request: False
    await until(lambda: outcome(slow.window(now_ms)) == (10,))


async def test_a_fault_in_one_query_is_a_gap_only_for_that_query(leaders, monkeypatch):
    monkeypatch.setattr(query_count, "signature_of", lambda line: 1 / 0)
    leaders.add_partition().append(START_MS, "line")
    faulty, other = leaders.put(by_signature=True), leaders.put("other")
    now_ms = await leaders.tick()
    assert (outcome(faulty.window(now_ms)), outcome(other.window(now_ms))) == ((0, "lost"), (1,))


@pytest.mark.parametrize("limit", ["QUERY_BYTES_MAX", "TOTAL_BYTES_MAX"])
async def test_too_many_groups_cut_only_the_smallest_groups_of_that_query(
    leaders, monkeypatch, limit
):
    monkeypatch.setattr(progress, limit, 50_000)
    log, wide, narrow = leaders.add_partition(), leaders.put(fields=("id",)), leaders.put("narrow")
    for tick in range(5):
        log.append(
            leaders.now_ms, *({"id": f"{tick}-{n}" if n % 10 else "top"} for n in range(200))
        )
        now_ms = await leaders.tick()
        assert wide.reader.buckets.size_bytes <= 50_000
    window = wide.window(now_ms)
    assert (max(group.count for group in window.groups.values()), window.gaps[0].kind) == (
        100,
        "cut",
    )
    assert outcome(narrow.window(now_ms)) == (1000,)
    assert outcome(wide.window(await leaders.tick(60_000))) == (0,)


@pytest.mark.parametrize("window_ms", [1000, 7000, 300_000, 300_001, 3_600_000, DAY_MS, 7 * DAY_MS])
def test_windows_of_any_length_need_few_buckets_and_are_nearly_exact(window_ms):
    query = StandingQuery(topics=(), window_ms=window_ms, step_ms=STEP_MS, lookback_ms=7 * DAY_MS)
    grid = BucketGrid(query)
    tiers = grid.tiers(START_MS - LATE_MS)
    times_ms = [
        *range(tiers[0].start_ms, START_MS, 20_000),
        *range(START_MS - 10**6, START_MS, 500),
    ]
    assert len({bucket_of(time_ms, tiers) for time_ms in times_ms}) < 250
    for end_ms in range(START_MS - LATE_MS, START_MS, STEP_MS):
        assert window_ms * 63 / 64 <= end_ms - grid.window_start_ms(end_ms) <= window_ms


async def test_a_crash_reaches_the_caller_and_closing_leaves_no_task(leaders):
    before = asyncio.all_tasks()
    leaders.add_partition().report = lambda: 1 / 0
    leaders.put()
    with pytest.raises(ZeroDivisionError):
        await leaders.tick()
    await leaders.queries.close()
    assert asyncio.all_tasks() <= before
