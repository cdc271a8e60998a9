"""Measures how long it takes to list the fields of sealed lines."""

from functools import partial

from millstream import search_counts, search_fields
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import DAY_MS, Lines
from tools.benchmarks.search.stores import MILLSTREAM
from tools.benchmarks.search.timing import seconds_of

_HOUR_MS = DAY_MS // 24
# The query, the length of the time range and the goal of each listing.
_LISTINGS = {
    "fields of an hour": ("", _HOUR_MS, 1000),
    "fields of a day's errors": ("level>=error", DAY_MS, None),
}


def measure_fields(
    address: str, topic: str, lines: Lines, repeat: int, column: str, report: Report
) -> None:
    """List all fields of the latest lines. Raises WrongHitsError."""

    def levels(query: str, since_ms: int) -> dict[str, int]:
        found = search_fields(topic, query, since=since_ms, bootstrap_servers=address)
        [level] = (field for field in found if field.name == "level")
        return {value.value: value.count for value in level.values}

    for name, (query, span_ms, goal_ms) in _LISTINGS.items():
        since_ms = lines.end_ms - span_ms
        groups = search_counts(topic, query, by="level", since=since_ms, bootstrap_servers=address)
        expected = {group.values[0]: group.count for group in groups}
        work = partial(levels, query, since_ms)
        runs_ms = [1000 * seconds_of(name, work, expected) for _ in range(repeat)]
        own_goal_ms = goal_ms if column == MILLSTREAM else None
        report.add(f"{name}, ms", *runs_ms, column=column, at_most=own_goal_ms)
