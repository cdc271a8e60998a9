"""Prints the counts and statistics of ``millstream search``."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from millstream import SearchCount, SearchCut, SearchProgress
from millstream_server.cli.commands.logs.hints import counting_hints
from millstream_server.cli.commands.logs.local_counts import Period, in_whole_buckets, local_counts
from millstream_server.cli.commands.logs.rendering.counts import (
    Step,
    chart_by_value,
    chart_over_time,
    count_object,
    in_buckets,
    lines_per_bucket,
    with_statistics,
)
from millstream_server.cli.commands.logs.rendering.json_lines import json_lines
from millstream_server.cli.commands.logs.rendering.local_time import LocalTimeBuckets
from millstream_server.cli.commands.logs.rendering.statistics import (
    estimates_note,
    statistics_table,
)
from millstream_server.cli.commands.logs.session import SearchSession
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.search.language.series import series_of


@dataclass(frozen=True)
class CountOptions:
    """The hits to count, and how they are grouped."""

    since_ms: int | None
    until_ms: int | None
    fields: Sequence[str]
    interval_ms: int | None
    # The maximum number of values in a chart without time buckets.
    rows_max: int | None
    stats: Sequence[str] = ()
    top: int | None = None
    top_by: str = "count"


def print_counts(session: SearchSession, grouping: CountOptions, form: str, now_ms: int) -> None:
    """Count the hits, and print a chart or JSON lines."""
    screen, since_ms, fields = session.screen, grouping.since_ms, grouping.fields
    last_ms = now_ms if grouping.until_ms is None else min(now_ms, grouping.until_ms - 1)
    buckets = None
    if grouping.interval_ms:
        buckets = LocalTimeBuckets.covering(grouping.interval_ms, since_ms, last_ms)
    searches = _CountSearches(session, grouping)
    steps = searches.steps(buckets)
    counts = (with_statistics if grouping.stats else in_buckets)(steps, buckets)
    lines, progress = lines_per_bucket(steps, buckets), searches.progresses[0]
    session.hits = lines.total()
    shown = counts if buckets or form == "jsonl" else counts[: grouping.rows_max]
    if not (fields or buckets or grouping.stats):
        screen.write(b"%d\n" % session.hits)
    elif form == "jsonl":
        screen.write(json_lines(count_object(count, fields, buckets) for count in counts))
    elif counts and grouping.stats:
        screen.write_rows(statistics_table(shown, fields, buckets, screen.width))
        if note := estimates_note(shown):
            screen.note(note)
    elif counts and buckets is not None:
        if searches.cut:  # Some buckets may have only omitted values.
            totals = _CountSearches(session, replace(grouping, fields=(), top=None)).steps(buckets)
            lines = Counter({**lines_per_bucket(totals, buckets), **lines})
        numbers = _bucket_numbers(lines, buckets, since_ms, last_ms)
        screen.write_rows(chart_over_time(counts, lines, buckets, numbers, screen.width))
    elif counts:
        screen.write_rows(chart_by_value(shown, fields, session.hits, screen.width))
    if len(shown) < len(counts):
        screen.note(f"These are the top {len(shown):,} of {len(counts):,} groups: use --all.")
    if form != "jsonl" and sum(count.hits for count in counts) > session.hits:
        screen.note("A line with several values is in several groups, but once in the total.")
    lacks_values = counts and not any(any(count.values) for count in counts)
    for hint in counting_hints(session.query, grouping.stats, fields if lacks_values else ()):
        screen.hint(hint)
    warnings = progress.warnings
    if cut := searches.cut:
        (screen.warn if cut.message in warnings else screen.note)(cut.message)
        warnings = tuple(warning for warning in warnings if warning != cut.message)
    session.progress = replace(progress, failures=session.progress.failures, warnings=warnings)


class _CountSearches:
    """The searches of one count. Only the first covers the whole time range, so it selects the top
    values, and only its hints apply to the result."""

    def __init__(self, session: SearchSession, grouping: CountOptions) -> None:
        self._session = session
        self._grouping = grouping
        self._top_series: set[str] = set()
        self.progresses: list[SearchProgress] = []
        self.cut: SearchCut | None = None

    def steps(self, buckets: LocalTimeBuckets | None) -> list[Step]:
        """Return the groups of the whole time range."""
        since_ms, until_ms = self._grouping.since_ms, self._grouping.until_ms
        if buckets is None:
            return [(None, group) for group in self._count(since_ms, until_ms)]

        def count(period: Period) -> list[SearchCount]:
            return self._count(
                period.since_ms, period.until_ms, every=buckets.interval_ms, origin=period.origin_ms
            )

        steps = local_counts(count, buckets, since_ms, until_ms)
        if self._grouping.stats:
            steps = in_whole_buckets(steps, self._count, buckets, until_ms)
        return list(steps)

    def _count(self, since_ms: int | None, until_ms: int | None, **times: Any) -> list[SearchCount]:
        session, grouping, is_first = self._session, self._grouping, not self.progresses
        session.report_failures()  # The next search replaces the failures of the previous one.
        groups = session.counts(
            by=grouping.fields,
            stats=grouping.stats,
            top=grouping.top if is_first else None,
            top_by=grouping.top_by,
            allow_cut=True,
            since=since_ms,
            until=until_ms,
            **times,
        )
        self.progresses.append(session.progress)
        if not (groups.cut or self.cut):
            return groups
        found = {series_of(group.values) for group in groups}
        if is_first:
            self.cut, self._top_series = groups.cut, found
        elif groups.cut and not (self.cut and self._top_series <= found):
            raise UsageError(
                "there are too many groups to align the buckets with a change of the local clock; "
                "run the command with TZ=UTC, or use a shorter time range"
            )
        return [group for group in groups if series_of(group.values) in self._top_series]


def _bucket_numbers(
    lines: Counter[int], buckets: LocalTimeBuckets, since_ms: int | None, last_ms: int
) -> range:
    """Return the buckets of the time range. Without a start, they span only the hits."""
    numbers = list(lines)
    if since_ms is not None:
        numbers += [buckets.number_of(since_ms), buckets.number_of(max(since_ms, last_ms))]
    return range(min(numbers), max(numbers) + 1)
