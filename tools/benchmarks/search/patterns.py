"""Measures how long it takes to list the patterns of sealed lines."""

from functools import partial

from millstream import search_counts, search_patterns
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import DAY_MS, Lines
from tools.benchmarks.search.stores import MILLSTREAM
from tools.benchmarks.search.timing import seconds_of

# The length of each time range, and the goal for it.
_RANGES_MS = {"an hour": (DAY_MS // 24, 1000), "a day": (DAY_MS, None)}


def measure_patterns(
    address: str, topic: str, lines: Lines, repeat: int, column: str, report: Report
) -> None:
    """List the patterns of the latest lines, without a query. Raises WrongHitsError."""

    def grouped_lines(since_ms: int) -> int:
        found = search_patterns(topic, since=since_ms, bootstrap_servers=address)
        return sum(pattern.count for pattern in found)

    for span, (span_ms, goal_ms) in _RANGES_MS.items():
        name, since_ms = f"patterns of {span}", lines.end_ms - span_ms
        [total] = search_counts(topic, since=since_ms, bootstrap_servers=address)
        work = partial(grouped_lines, since_ms)
        runs_ms = [1000 * seconds_of(name, work, total.count) for _ in range(repeat)]
        own_goal_ms = goal_ms if column == MILLSTREAM else None
        report.add(f"{name}, ms", *runs_ms, column=column, at_most=own_goal_ms)
