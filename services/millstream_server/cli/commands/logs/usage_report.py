"""Runs the searches of ``millstream usage``, and prints their result."""

from collections.abc import Sequence
from dataclasses import replace

from millstream import SearchCount, SearchCounts
from millstream_server.cli.commands.logs.rendering.daily_usage import (
    SIZE_STATISTIC,
    GroupUsage,
    UsagePeriod,
    total_of,
    usage_of,
)
from millstream_server.cli.commands.logs.rendering.json_lines import json_lines
from millstream_server.cli.commands.logs.rendering.local_time import DAY_MS
from millstream_server.cli.commands.logs.rendering.usage import footnote, usage_object, usage_rows
from millstream_server.cli.commands.logs.session import SearchSession


def print_usage(
    session: SearchSession, times_ms: range, by: str, field: str, limit: int, form: str
) -> list[GroupUsage]:
    """Print the largest groups of a field, which the output calls ``by``, and return them."""
    screen = session.screen
    counts = _daily_counts(session, times_ms, by=field, top=limit, top_by=SIZE_STATISTIC)
    if not counts:
        return []
    totals = _totals(session, times_ms, counts)
    period = _period(session, times_ms, [*counts, *totals])
    groups = usage_of(counts, period)
    [whole] = usage_of(totals, period)
    total = total_of(groups, whole)
    session.hits = total.lines
    if form == "jsonl":
        screen.write(json_lines(usage_object(group, total, by) for group in groups))
    else:
        screen.write_rows(usage_rows(groups, total, by, screen.width, is_wide=form == "wide"))
        screen.note(footnote(period))
    # If the broker had to cut the groups by itself, one of its warnings says so.
    if (cut := counts.cut) and cut.message not in session.progress.warnings:
        known = f" of {cut.total_series:,}" if cut.total_series else ""
        screen.note(f"These are the largest {len(groups):,}{known} groups: use -n for more.")
    return groups


def _daily_counts(session: SearchSession, times_ms: range, **grouping: object) -> SearchCounts:
    return session.counts(
        stats=SIZE_STATISTIC,
        every=DAY_MS,
        origin=times_ms.stop,
        since=times_ms.start,
        until=times_ms.stop,
        **grouping,
    )


def _totals(session: SearchSession, times_ms: range, counts: SearchCounts) -> list[SearchCount]:
    """Return counts without values that have each line once. That needs another search if groups
    were cut, or if a line with an array is in several groups."""
    day_totals = {count.bucket_start_ms: count.bucket_total or 0 for count in counts}
    if counts.cut or sum(day_totals.values()) != sum(count.count for count in counts):
        progress = session.progress
        session.report_failures()  # The next search replaces the failures of the previous one.
        totals = _daily_counts(session, times_ms)
        session.progress = replace(progress, failures=session.progress.failures)
        if totals:  # Otherwise, the partitions have just failed, which the session reports.
            return totals
    return [replace(count, values=()) for count in counts]


def _period(session: SearchSession, times_ms: range, counts: Sequence[SearchCount]) -> UsagePeriod:
    """Leave out the time before the first line of the topics, whether or not it matches the query.
    A line in the day before the time range shows that the whole range counts."""
    first_ms = session.first_time_ms("", since=times_ms.start - DAY_MS)
    # The period includes every counted day, even if this search finds nothing or a wrong time.
    last_start_ms = min(count.bucket_start_ms or 0 for count in counts) + DAY_MS - 1
    start_ms = last_start_ms if first_ms is None else min(last_start_ms, first_ms)
    return UsagePeriod(max(times_ms.start, start_ms), times_ms.stop)
