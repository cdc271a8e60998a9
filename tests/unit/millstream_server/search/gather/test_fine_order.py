"""The lines of one millisecond are sorted by their own times."""

from random import Random

import pytest

from millstream_protocol.v1.partition_search_service_pb2 import SearchCursor
from millstream_server.logs.fields.times.fine_time import nanos_of
from tests.fakes.memory_search import MemoryCluster

NOON_MS = 1_769_860_800_000  # 2026-01-31 12:00 UTC


def line_at(milliseconds, nanos):
    return NOON_MS + milliseconds, {"time": f"2026-01-31T12:00:00.{milliseconds:03}{nanos:06}Z"}


@pytest.mark.parametrize(
    ("line", "nanos"),
    [
        (b'{"time":"2026-01-31T13:00:00.123456789+01:00"}', 456_789),
        (b'{"level":"info","ts":1769860800.1234}', 400_000),
        (b"<14>1 2026-01-31T12:00:00.123456Z web app - - - hi", 456_000),
        (b"2026-01-31 17:45:00.123456 INFO in the zone of Nepal", 456_000),
        (b"I0131 12:00:00.123456       1 main.go:1] without a year", 456_000),
        (b'{"time":"2026-01-31T11:59:59.123456Z"}', 0),
        (b"order 123456", 0),
        (None, 0),
    ],
)
def test_only_a_time_within_the_millisecond_of_the_record_counts(line, nanos):
    assert nanos_of(line, NOON_MS + 123) == nanos
    assert nanos_of(line, 9 * 10**18 + 123) == 0


@pytest.mark.slow
@pytest.mark.parametrize("has_cursor_of_0_3", [False, True])
@pytest.mark.parametrize("newest_first", [False, True])
@pytest.mark.parametrize("seed", range(12))
async def test_pages_hold_each_line_once_and_in_order(seed, newest_first, has_cursor_of_0_3):
    random, expected = Random(seed), []
    topics = {"a": [[], []], "b": [[]]}
    choices = [0] * random.choice((1, 60)) + [1, 500, 999_999]
    for _ in range(150):
        topic, number = random.choice((("a", 0), ("a", 1), ("b", 0)))
        lines, time = topics[topic][number], (random.randint(0, seed % 3), random.choice(choices))
        expected.append((time[0] if has_cursor_of_0_3 else time, topic, number, len(lines)))
        lines.append(line_at(*time))
    cluster = MemoryCluster(**topics)
    cluster.is_late = lambda: random.random() < 0.01
    found, cursor, has_more = [], b"", True
    if has_cursor_of_0_3:
        start = SearchCursor.FromString(
            (await cluster.search(newest_first=newest_first, limit=0)).cursor
        )
        start.sort_by_nanos = False
        cursor = start.SerializeToString()
    while has_more:
        cluster.memory_bytes = random.choice((3000, 1 << 20, 1 << 20))
        limit = random.choice((1, 9, 40))
        page = await cluster.search(newest_first=newest_first, limit=limit, cursor=cursor)
        found += [(hit.topic, hit.record.partition, hit.record.offset) for hit in page.hits]
        cursor, has_more = page.cursor, page.progress.limit_reached
    assert found == [key[1:] for key in sorted(expected, reverse=newest_first)]


@pytest.mark.parametrize("newest_first", [False, True])
async def test_ten_lines_of_a_file_with_one_timestamp_take_one_scan(newest_first):
    cluster = MemoryCluster(logs=[[(NOON_MS, f"line {n}") for n in range(2000)]])
    hits = (await cluster.search(newest_first=newest_first, limit=10)).hits
    assert [hit.record.offset for hit in hits] == sorted(range(2000), reverse=newest_first)[:10]
    assert len(cluster.scans) == 1
