"""The kinds of results that a search can have, and how to get each from both log stores.

``GroupCounts(by=("path",))``, for example, calls ``search_counts(..., by=("path",))`` in
Millstream, and appends ``| stats by (path) count()`` to a query in LogsQL, the language of
VictoriaLogs. Both methods return the same value, which the benchmark compares with the true one.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Protocol

from millstream import search, search_counts, search_patterns

#: A number of lines, some numbers in ascending order, or a number for each group.
Answer = int | Sequence[int] | Mapping[Any, Any]
#: Runs a query in LogsQL, and returns its rows.
RunLogsql = Callable[[str], list[dict[str, str]]]

_EPOCH = datetime.fromtimestamp(0, UTC)
_PATTERNS_MAX = 1000


class Result(Protocol):
    """A kind of search result, such as hits or counts, and how each store is asked for it."""

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        """Search with the SDK."""

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        """Search with LogsQL."""


class Hits:
    """Fetches all lines, and returns their number."""

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        return sum(1 for _ in search(topics, query, **options))

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        return len(run(logsql))


class TotalCount:
    """Lets the server count the lines."""

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        return sum(group.count for group in search_counts(topics, query, **options))

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        [row] = run(f"{logsql} | count() hits")
        return int(row["hits"])


@dataclass(frozen=True)
class GroupCounts:
    """Counts the lines by the values of some fields."""

    by: tuple[str, ...]

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        groups = search_counts(topics, query, by=self.by, **options)
        return {group.values: group.count for group in groups}

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        rows = run(f"{logsql} | stats by ({', '.join(self.by)}) count() hits")
        return {tuple(row.get(name) for name in self.by): int(row["hits"]) for row in rows}


@dataclass(frozen=True)
class TopCounts:
    """Finds a field's most frequent values. It returns only their counts, because of ties."""

    field: str
    limit: int

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        groups = search_counts(topics, query, by=self.field, top=self.limit, **options)
        return sorted(group.count for group in groups)

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        rows = run(f"{logsql} | top {self.limit} by ({self.field})")
        return sorted(int(row["hits"]) for row in rows)


@dataclass(frozen=True)
class P95:
    """Estimates the 95th percentile of a field in each group."""

    field: str
    by: tuple[str, ...] = ()

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        name = f"p95({self.field})"
        groups = search_counts(topics, query, by=self.by, stats=name, **options)
        return {group.values: group.stats[name] for group in groups}

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        rows = run(f"{logsql} | stats by ({', '.join(self.by)}) quantile(0.95, {self.field}) p95")
        return {tuple(row.get(name) for name in self.by): float(row["p95"]) for row in rows}


@dataclass(frozen=True)
class LevelHistogram:
    """Counts the lines by the start of their time bucket and their level."""

    every_ms: int

    def from_millstream(self, topics: str, query: str, **options: Any) -> Mapping[Any, int]:
        groups = search_counts(topics, query, by="level", every=self.every_ms, **options)
        return {(group.bucket_start_ms, *group.values): group.count for group in groups}

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Mapping[Any, int]:
        rows = run(f"{logsql} | stats by (_time:{self.every_ms}ms, level) count() hits")
        return {(_time_ms(row), row.get("level")): int(row["hits"]) for row in rows}


@dataclass(frozen=True)
class HistogramTotals:
    """Adds up the levels in each bucket of a histogram, because VictoriaLogs finds no levels in
    text."""

    histogram: LevelHistogram

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        return _bucket_totals(self.histogram.from_millstream(topics, query, **options))

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        return _bucket_totals(self.histogram.from_victoria_logs(run, logsql))


@dataclass(frozen=True)
class NewestTimes:
    """Fetches the newest lines, and returns their times in units of ``precision_ms``."""

    limit: int
    precision_ms: int

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        hits = search(topics, query, newest_first=True, limit=self.limit, **options)
        return sorted(hit.timestamp_ms // self.precision_ms for hit in hits)

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        rows = run(f"{logsql} | sort by (_time desc) limit {self.limit}")
        return sorted(_time_ms(row) // self.precision_ms for row in rows)


@dataclass(frozen=True)
class PatternLines:
    """Lists the most frequent patterns, and returns the number of lines in those with a text.

    VictoriaLogs only masks numbers and IDs, so its patterns are finer, and the list lacks many
    lines. It returns 1 if any pattern has the text.
    """

    #: If it is empty, the lines of the omitted patterns count too.
    text: str = ""

    def from_millstream(self, topics: str, query: str, **options: Any) -> Answer:
        found = search_patterns(topics, query, limit=_PATTERNS_MAX, **options)
        if found.omitted_patterns and not self.text:
            return found.total_lines - found.ungrouped_lines
        return sum(pattern.count for pattern in found if self.text in pattern.template)

    def from_victoria_logs(self, run: RunLogsql, logsql: str) -> Answer:
        rows = run(f"{logsql} | collapse_nums prettify | top {_PATTERNS_MAX} by (_msg)")
        return int(any(self.text in row.get("_msg", "") for row in rows))


def _bucket_totals(counts: Mapping[Any, int]) -> Counter[int]:
    totals: Counter[int] = Counter()
    for (start_ms, _level), count in counts.items():
        totals[start_ms] += count
    return totals


def _time_ms(row: Mapping[str, str]) -> int:
    return (datetime.fromisoformat(row["_time"]) - _EPOCH) // timedelta(milliseconds=1)
