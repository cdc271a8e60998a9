"""Prints the counts and statistics of ``millstream search``."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace

from millstream import RequestTooLargeError, SearchCounts
from millstream.shared.search.local_buckets import LocalTimeBuckets
from millstream_server.cli.commands.logs.hints import counting_hints
from millstream_server.cli.commands.logs.rendering.counts import (
    chart_by_value,
    chart_over_time,
    count_object,
    in_buckets,
    lines_per_bucket,
)
from millstream_server.cli.commands.logs.rendering.json_lines import json_lines
from millstream_server.cli.commands.logs.rendering.statistics import (
    estimates_note,
    statistics_table,
)
from millstream_server.cli.commands.logs.session import SearchSession
from millstream_server.cli.invocation.failures import UsageError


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
    groups = _count(session, grouping)
    counts = in_buckets(groups, buckets)
    lines, progress = lines_per_bucket(groups, buckets), session.progress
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
        if groups.cut:  # Some buckets may have only omitted values.
            totals = _count(session, replace(grouping, fields=(), top=None))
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
    if cut := groups.cut:
        (screen.warn if cut.message in warnings else screen.note)(cut.message)
        warnings = tuple(warning for warning in warnings if warning != cut.message)
    session.progress = replace(progress, failures=session.progress.failures, warnings=warnings)


def _count(session: SearchSession, grouping: CountOptions) -> SearchCounts:
    """Return the groups, in buckets of this computer's clock. Raises UsageError."""
    session.report_failures()  # The next search replaces the failures of the previous one.
    try:
        return session.counts(
            by=grouping.fields,
            stats=grouping.stats,
            top=grouping.top,
            top_by=grouping.top_by,
            allow_cut=True,
            every=grouping.interval_ms or None,
            time_zone="local" if grouping.interval_ms else None,
            since=grouping.since_ms,
            until=grouping.until_ms,
        )
    except RequestTooLargeError as error:
        if error.details.get("argument") != "time_zone":
            raise
        raise UsageError(f"{error.message}; for UTC, run the command with TZ=UTC") from None


def _bucket_numbers(
    lines: Counter[int], buckets: LocalTimeBuckets, since_ms: int | None, last_ms: int
) -> range:
    """Return the buckets of the time range. Without a start, they span only the hits."""
    numbers = list(lines)
    if since_ms is not None:
        numbers += [buckets.number_of(since_ms), buckets.number_of(max(since_ms, last_ms))]
    return range(min(numbers), max(numbers) + 1)
