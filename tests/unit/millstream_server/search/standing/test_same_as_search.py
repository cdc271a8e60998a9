"""The windows of standing queries equal a fresh search, however the lines arrive and are read."""

from random import Random

import pytest

from millstream_server.search.results.standing import arrivals, collector, query_count
from millstream_server.search.scan.batches import source as batch_source
from millstream_server.search.standing.service import past_series
from millstream_server.search.standing.windows import grid
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_search import SealedLog
from tests.fakes.standing_cluster import LATE_MS, STEP_MS
from tests.fakes.stored_batches import records_in
from tests.unit.millstream_server.search.scan.test_sealed_results import (
    FIELDS,
    QUERIES,
    random_log,
    random_request,
)
from tests.waiting import until

pytestmark = pytest.mark.slow

STATISTICS = ("", "", "sum(ms)", "p90(status)", "max(status)", "distinct(message)")


def use_small_limits(random, monkeypatch):
    """Make short logs take several steps of each kind."""
    monkeypatch.setattr(grid, "_WINDOW_BUCKETS", random.choice((4, 64)))
    monkeypatch.setattr(grid, "_LOOKBACK_BUCKETS", 4)
    monkeypatch.setattr(batch_source, "_STRETCH_BYTES", random.choice((16_000, 1 << 20)))
    monkeypatch.setattr(collector, "RESPONSE_BYTES", random.choice((300, 1 << 20)))
    monkeypatch.setattr(query_count, "_LABELS_MAX", random.choice((24, 4000)))
    monkeypatch.setattr(query_count.QueryCount, "_is_late", lambda *_: random.random() < 0.03)
    # A search knows only timestamps, whereas a standing query counts wrong clocks on arrival.
    monkeypatch.setattr(arrivals, "_lags_ms", lambda arrivals_ms, _: 0 * arrivals_ms)


def random_rule(random, records):
    return {
        "query": random.choice((random.choice(QUERIES), random_request(random, records)["query"])),
        "fields": tuple(random.sample(FIELDS, random.randrange(3))),
        "statistic": random.choice(STATISTICS),
        "window_ms": random.choice((7000, 60_000, 200_000, 86_400_000)),
        "lookback_ms": random.choice((0, 400_000)),
    }


async def assert_same_as_search(leaders, random, series, end_ms):
    window, query = random.choice((series.window, series.lookback))(end_ms), series.query
    assert window.is_complete
    scope = {"topics": query.topics, "since": str(window.start_ms), "until": str(end_ms)}
    counting = {"fields": query.fields, "statistics": query.statistic.split(), "name_series": True}
    expected, times_ms = {}, {}
    for response in await leaders.search(query=query.query, count=counting, **scope):
        for count in response.counts:
            values = [each.value if each.HasField("value") else None for each in count.statistics]
            expected[tuple(count.series.split())] = count.count, *(values or [count.count])
    assert {key: (each.count, each.value) for key, each in window.groups.items()} == expected
    counting = {"fields": query.fields, "interval_ms": 1, "name_series": True}
    for response in await leaders.search(query=query.query, count=counting, **scope):
        for count in response.counts:
            key = tuple(count.series.split())
            times_ms.setdefault(key, []).extend([count.bucket_start_ms] * count.count)
    for key, group in window.groups.items():
        assert (group.first_ms, group.last_ms) == (times_ms[key][0], times_ms[key][-1])
        newest_ms = [line.time_ms for line in series.newest_lines(window, key)]
        assert newest_ms == times_ms[key][::-1][:3]


@pytest.mark.parametrize("seed", range(5))
async def test_incremental_windows_equal_a_fresh_search(leaders, seed, monkeypatch, tmp_path):
    random, logs, rules = Random(seed), {}, {}
    use_small_limits(random, monkeypatch)
    leaders.now_ms, leaders.is_late = NOW_MS - NOW_MS % STEP_MS, lambda: random.random() < 0.1
    for topic in ("logs", "logs.web"):
        log = leaders.add_partition(topic)
        logs[log], log.aborted = random_log(random)
    records, sealed = records_in(*logs[log]), SealedLog(tmp_path, logs[log], log.aborted, files=2)
    for _ in range(12):
        log.sealed = random.choice((None, sealed))
        for growing, batches in logs.items():
            growing.batches = batches[: len(growing.batches) + random.randrange(8)]
        name = str(random.randrange(6))
        rules[name] = leaders.put(name, **random_rule(random, records))
        leaders.queries.prefer(random.choice(list(rules)))
        now_ms = await leaders.tick(STEP_MS * random.choice((1, 3, 12, 25)))
        ends_ms = range(now_ms - LATE_MS, now_ms + 1, STEP_MS)
        for series in rules.values():
            await until(lambda series=series: not series.reader.coverage.pending)
            for end_ms in ends_ms:  # This fills the caches, which late lines must invalidate.
                series.window(end_ms)
            await assert_same_as_search(leaders, random, series, random.choice(ends_ms))
    ends_ms = range(now_ms - 100 * STEP_MS, now_ms + 1, STEP_MS)
    for series in rules.values():
        past = await past_series(leaders.context, series.query, leaders.caller, ends_ms[0], now_ms)
        await assert_same_as_search(leaders, random, past, random.choice(ends_ms))
