"""A rule's warnings about untimely lines end, and replace one another."""

import pytest
from msgspec.structs import replace

from millstream_server.alerts.decisions.arrival_warnings import ArrivalWarning, ArrivalWarnings
from millstream_server.search.standing.arrivals.ranges import ArrivalRange
from millstream_server.search.standing.arrivals.topic import ClockReport
from tests.fakes.alert_world import START_MS, World

RULE = World().rule
HOUR_MS = 3_600_000


def warning(lag_ms=2 * HOUR_MS, sender=""):
    lines = ArrivalRange(
        first_arrival_ms=START_MS, last_arrival_ms=START_MS, lag_min_ms=lag_ms, lag_max_ms=lag_ms
    )
    return ArrivalWarning("logs.a", ClockReport(lines), sender)


def senders(*added, rule=RULE, readable=("logs.a",), now_ms=START_MS):
    warnings = ArrivalWarnings()
    for each in added:
        warnings.add(RULE, each)
    return [each.sender for each in warnings.current(rule, readable, now_ms)]


@pytest.mark.parametrize(
    "change",
    [
        {"now_ms": START_MS + 15 * 60_000},
        {"readable": ()},
        {"rule": replace(RULE, query="other")},
        {"rule": replace(RULE, owner="User:other")},
    ],
)
def test_a_warning_ends_with_time_and_with_the_permission_or_query_that_found_it(change):
    assert (senders(warning()), senders(warning(), **change)) == ([""], [])


def test_each_sender_with_a_wrong_clock_has_one_warning():
    assert senders(*(warning(sender=name) for name in "abab")) == ["b", "a"]


@pytest.mark.parametrize(
    ("lag_ms", "error"),
    [
        (-2 * HOUR_MS + 900, "2h ahead"),
        (11 * HOUR_MS // 2 + 4000, "5h30m behind"),
        (182_000, "3m behind"),
        (70_100, "1m10s behind"),
        (73 * HOUR_MS, "3d behind"),
        (7697 * 24 * HOUR_MS, "21 years behind"),
    ],
)
def test_the_error_of_a_clock_is_rounded(lag_ms, error):
    assert f" are {error}, " in warning(lag_ms).text
