"""Prints the counts of ``millstream search``."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from millstream import SearchCount
from millstream_server.cli.logs.local_counts import Period, local_counts
from millstream_server.cli.logs.rendering.counts import (
    Count,
    Step,
    chart_by_value,
    chart_over_time,
    count_object,
    in_buckets,
    lines_per_bucket,
)
from millstream_server.cli.logs.rendering.json_lines import json_lines
from millstream_server.cli.logs.rendering.local_time import Buckets
from millstream_server.cli.logs.session import Session


@dataclass(frozen=True)
class Grouping:
    """The hits to count, and how they are grouped."""

    since_ms: int | None
    until_ms: int | None
    fields: Sequence[str]
    interval_ms: int | None
    # The maximum number of values in a chart without time buckets.
    rows_max: int | None


def print_counts(session: Session, grouping: Grouping, form: str, now_ms: int) -> None:
    """Count the hits, and print a chart or JSON lines."""
    screen, since_ms, fields = session.screen, grouping.since_ms, grouping.fields
    last_ms = now_ms if grouping.until_ms is None else min(now_ms, grouping.until_ms - 1)
    buckets = None
    if grouping.interval_ms:
        buckets = Buckets.covering(grouping.interval_ms, since_ms, last_ms)
    steps = _steps(session, grouping, buckets)
    counts, lines = in_buckets(steps, buckets), lines_per_bucket(steps, buckets)
    session.hits = lines.total()
    if not fields and buckets is None:
        screen.write(b"%d\n" % session.hits)
    elif form == "jsonl":
        screen.write(json_lines(count_object(count, fields, buckets) for count in counts))
    elif counts and buckets is not None:
        numbers = _bucket_numbers(counts, buckets, since_ms, last_ms)
        screen.write_rows(chart_over_time(counts, lines, buckets, numbers, screen.width))
    elif counts:
        shown = counts[: grouping.rows_max]
        screen.write_rows(chart_by_value(shown, fields, session.hits, screen.width))
        if len(shown) < len(counts):
            screen.note(f"These are the top {len(shown):,} of {len(counts):,} groups: use --all.")
    if form != "jsonl" and sum(count.hits for count in counts) > session.hits:
        screen.note("A line with several values is in several groups, but once in the total.")


def _steps(session: Session, grouping: Grouping, buckets: Buckets | None) -> list[Step]:
    fields, since_ms, until_ms = grouping.fields, grouping.since_ms, grouping.until_ms
    if buckets is None:
        found = session.counts(by=fields, since=since_ms, until=until_ms)
        return [(None, group) for group in found]

    progresses = []

    def count(period: Period) -> list[SearchCount]:
        session.report_failures()  # The next search replaces the failures of the previous one.
        groups = session.counts(
            by=fields,
            every=buckets.interval_ms,
            origin=period.origin_ms,
            since=period.since_ms,
            until=period.until_ms,
        )
        progresses.append(session.progress)
        return groups

    steps: list[Step] = list(local_counts(count, buckets, since_ms, until_ms))
    # Only the first search covers the whole time range, so only its hints apply to the result.
    session.progress = replace(progresses[0], failures=session.progress.failures)
    return steps


def _bucket_numbers(
    counts: Sequence[Count], buckets: Buckets, since_ms: int | None, last_ms: int
) -> range:
    """Return the buckets of the time range. Without a start, they span only the hits."""
    numbers = [counts[0].bucket or 0, counts[-1].bucket or 0]
    if since_ms is not None:
        numbers += [buckets.number_of(since_ms), buckets.number_of(max(since_ms, last_ms))]
    return range(min(numbers), max(numbers) + 1)
