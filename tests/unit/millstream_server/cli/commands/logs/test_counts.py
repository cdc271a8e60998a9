"""Time buckets in local time, and the charts of counts."""

import time
from collections import Counter
from datetime import datetime

import pytest

from millstream import SearchCount, SearchProgress
from millstream._search.count_plan import plan_count
from millstream._search.request import counts_request
from millstream.shared.search.local_buckets import DAY_MS, HOUR_MS, LocalTimeBuckets
from millstream_server.cli.commands.logs.rendering.counts import (
    Count,
    chart_by_value,
    chart_over_time,
    count_object,
    in_buckets,
)
from millstream_server.cli.commands.logs.rendering.terminal_text import painted, width_of


def ms(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


def text_of(rows):
    return [painted(row, False) for row in rows]


def time_chart(counts, *layout):
    lines = sum((Counter({count.bucket: count.hits}) for count in counts), Counter())
    return chart_over_time(counts, lines, *layout)


class Broker:
    """Counts timestamps in buckets of a fixed length, and notes the size of each result."""

    def __init__(self, interval_ms, times_ms, values=()):
        self._interval_ms, self._times_ms, self._values = interval_ms, times_ms, values
        self.groups = []

    def count(self, now_ms):
        """Serve the searches of a count in the local time zone."""
        unset = {"origin": None, "until": None}
        request = counts_request("logs", "", by=(), every=self._interval_ms, since=None, **unset)
        plan = plan_count(request, time_zone="local", now_ms=now_ms, allow_partial=False, **unset)
        for search in plan.searches():
            groups = self._groups(search.begin_call())
            search.counts.extend(groups)
            plan.joined(SearchProgress())
        return plan.counts

    def _groups(self, request):
        times_ms = self._times_ms
        if request.since:
            period = range(ms(request.since), ms(request.until))
            times_ms = [time_ms for time_ms in times_ms if time_ms in period]
        starts_ms = Counter(
            time_ms - (time_ms - request.count.origin_ms) % self._interval_ms
            for time_ms in times_ms
        )
        self.groups.append(len(starts_ms))
        return [SearchCount(self._values, *group) for group in sorted(starts_ms.items())]


def counted(buckets, times_ms, values=()):
    last_ms = times_ms[-1]
    broker = Broker(buckets.interval_ms, times_ms, values)
    return in_buckets(broker.count(last_ms), buckets)


@pytest.mark.parametrize(
    ("day", "after", "hours"),
    [
        ("2026-03-29", "2026-03-30", 23),
        ("2026-10-25", "2026-10-26", 25),
        ("2026-07-01", "2026-07-02", 24),
    ],
)
def test_days_begin_at_local_midnight_even_when_the_clocks_change(day, after, hours):
    since_ms, until_ms = ms(day) - DAY_MS, ms(after) + DAY_MS
    buckets = LocalTimeBuckets.covering(DAY_MS, since_ms, until_ms)
    counts = counted(buckets, range(since_ms, until_ms, HOUR_MS))
    assert [one.hits for one in counts] == [24, hours, 24]
    assert [buckets.start_of(one.bucket) for one in counts] == [since_ms, ms(day), ms(after)]


@pytest.mark.parametrize(("days", "searches"), [(30, 1), (90, 2), (365, 2), (730, 3)])
def test_daily_counts_need_a_group_per_day_and_another_search_per_summer(days, searches):
    end_ms = ms("2026-12-28")
    broker = Broker(DAY_MS, range(end_ms - days * DAY_MS, end_ms, HOUR_MS))
    broker.count(end_ms)
    assert (len(broker.groups), max(broker.groups)) == (searches, days)


@pytest.mark.parametrize("hours", [1, 2, 5, 24, 168])
@pytest.mark.parametrize(
    "zone",
    [
        "CET-1CEST,M3.5.0,M10.5.0/3",
        "CST5CDT,M3.5.0/0,M10.5.0/1",  # The clock changes at midnight.
        "LHST-10:30LHDT-11,M10.5.0,M3.5.0",  # The clock changes by half an hour.
    ],
)
def test_the_first_and_last_millisecond_count_towards_their_local_bucket(zone, hours):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", zone)
        time.tzset()
        times_ms = [
            ms(day) + step * HOUR_MS // 2 - before_ms
            for day in ("2024-03-29", "2025-10-24", "2026-03-27", "2026-07-01", "2026-10-23")
            for step in range(5 * 48)
            for before_ms in (1, 0)
        ]
        buckets = LocalTimeBuckets.covering(hours * HOUR_MS, None, times_ms[-1])
        found = {count.bucket: count.hits for count in counted(buckets, times_ms)}
        assert found == Counter(map(buckets.number_of, times_ms))


def test_a_week_begins_on_monday():
    buckets = LocalTimeBuckets.covering(7 * DAY_MS, None, ms("2026-07-01"))
    (count,) = counted(buckets, [ms("2026-01-31")], ("",))
    assert count_object(count, ["host"], buckets) == {
        "time": "2026-01-26T00:00:00+01:00",
        "timestampMs": ms("2026-01-26"),
        "by": {"host": None},
        "count": 1,
    }


def test_the_chart_over_time_shows_empty_buckets_and_a_column_for_each_value():
    buckets = LocalTimeBuckets.covering(HOUR_MS, None, ms("2026-02-01"))
    first = buckets.number_of(ms("2026-01-31T22:00"))
    counts = [Count(first, ("shop",), 3), Count(first, ("",), 1), Count(first + 2, ("shop",), 2)]
    assert text_of(time_chart(counts, buckets, range(first, first + 4), 55)) == [
        "time (CET)            count  shop  (none)",
        "Sat 2026-01-31 22:00      4     3       1  ████████████",
        "               23:00      ·     ·       ·",
        "Sun 2026-02-01 00:00      2     2       ·  ██████",
        "               01:00      ·     ·       ·",
        "total                     6     5       1",
    ]


def test_a_long_run_of_empty_buckets_becomes_one_row():
    buckets = LocalTimeBuckets.covering(1, 0, ms("2026-02-01"))
    rows = text_of(time_chart([Count(10**12, (), 1)], buckets, range(10**12 + 2), 80))
    assert len(rows) == 5
    assert "1,000,000,000,000 empty buckets" in rows[1]


@pytest.mark.parametrize("width", [50, 80, 200])
def test_charts_fit_the_terminal_and_escape_their_labels(width):
    counts = [Count(0, (f"\x1b[2J注文{'x' * 5 * n}", "\u202e"), 1000 - n) for n in range(30)]
    total = sum(one.hits for one in counts)
    over_time = text_of(
        time_chart(counts, LocalTimeBuckets.covering(DAY_MS, 0, 1), range(1), width)
    )
    by_value = text_of(chart_by_value(counts, ["a\x07", "b"], total, width))
    for row in (*over_time, *by_value):
        assert width_of(row) <= width
        assert row.isprintable()
    hits, *columns = (int(one.replace(",", "")) for one in over_time[-1].split()[1:])
    assert hits == total
    assert not columns or sum(columns) == total


def test_every_group_with_hits_has_a_part_of_the_bar():
    hits = {0: (1000, 1, 1), 1: (1, 1, 1), 2: (1, 500, 1)}
    counts = [
        Count(n, (name,), one) for n in hits for name, one in zip("abc", hits[n], strict=True)
    ]
    heading, *rows, _ = time_chart(counts, LocalTimeBuckets.covering(DAY_MS, 0, 1), range(3), 80)
    for row in rows:
        assert [one.style for one in row if "█" in one.text] == [one.style for one in heading[1:]]
        assert width_of(painted(row, False)) <= 80


def test_a_long_label_keeps_its_start_and_its_end():
    counts = [Count(None, (f"Traceback {'x' * 150} KeyError",), 1)]
    row = text_of(chart_by_value(counts, ["exception"], 1, 50))[1]
    assert row.startswith("Traceback xx…xxx KeyError ")
