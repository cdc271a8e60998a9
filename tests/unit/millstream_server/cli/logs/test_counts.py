"""Time buckets in local time, and the charts of counts."""

from datetime import datetime

import pytest

from millstream_server.cli.logs.rendering.counts import (
    Count,
    chart_by_value,
    chart_over_time,
    count_object,
    in_buckets,
)
from millstream_server.cli.logs.rendering.local_time import DAY_MS, HOUR_MS, Buckets
from millstream_server.cli.logs.rendering.terminal_text import painted, width_of


def ms(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


def text_of(rows):
    return [painted(row, False) for row in rows]


def counted(buckets, times_ms, values=()):
    """Count as a broker does, and add up its steps."""
    steps = (at - (at - buckets.origin_ms) % buckets.step_ms for at in times_ms)
    return in_buckets(((start_ms, values, 1) for start_ms in steps), buckets)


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
    buckets = Buckets.covering(DAY_MS, since_ms, until_ms)
    counts = counted(buckets, range(since_ms, until_ms, HOUR_MS))
    assert [one.hits for one in counts] == [24, hours, 24]
    assert [buckets.start_of(one.bucket) for one in counts] == [since_ms, ms(day), ms(after)]
    assert buckets.step_ms == (DAY_MS if hours == 24 else HOUR_MS)


def test_a_week_begins_on_monday():
    buckets = Buckets.covering(7 * DAY_MS, None, ms("2026-07-01"))
    (count,) = counted(buckets, [ms("2026-01-31")], ("",))
    assert count_object(count, ["host"], buckets) == {
        "time": "2026-01-26T00:00:00+01:00",
        "timestampMs": ms("2026-01-26"),
        "by": {"host": None},
        "count": 1,
    }


def test_the_chart_over_time_shows_empty_buckets_and_a_column_for_each_value():
    buckets = Buckets.covering(HOUR_MS, None, ms("2026-02-01"))
    first = buckets.number_of(ms("2026-01-31T22:00"))
    counts = [Count(first, ("shop",), 3), Count(first, ("",), 1), Count(first + 2, ("shop",), 2)]
    assert text_of(chart_over_time(counts, buckets, range(first, first + 4), 55)) == [
        "time (CET)            count  shop  (none)",
        "Sat 2026-01-31 22:00      4     3       1  ████████████",
        "               23:00      ·     ·       ·",
        "Sun 2026-02-01 00:00      2     2       ·  ██████",
        "               01:00      ·     ·       ·",
        "total                     6     5       1",
    ]


def test_a_long_run_of_empty_buckets_becomes_one_row():
    buckets = Buckets.covering(1, 0, ms("2026-02-01"))
    rows = text_of(chart_over_time([Count(10**12, (), 1)], buckets, range(10**12 + 2), 80))
    assert len(rows) == 5
    assert "1,000,000,000,000 empty buckets" in rows[1]


@pytest.mark.parametrize("width", [50, 80, 200])
def test_charts_fit_the_terminal_and_escape_their_labels(width):
    counts = [Count(0, (f"\x1b[2J注文{'x' * 5 * n}", "\u202e"), 1000 - n) for n in range(30)]
    total = sum(one.hits for one in counts)
    over_time = text_of(chart_over_time(counts, Buckets.covering(DAY_MS, 0, 1), range(1), width))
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
    heading, *rows, _ = chart_over_time(counts, Buckets.covering(DAY_MS, 0, 1), range(3), 80)
    for row in rows:
        assert [one.style for one in row if "█" in one.text] == [one.style for one in heading[1:]]
        assert width_of(painted(row, False)) <= 80
