"""Prints the counts of ``millstream search``."""

from collections.abc import Sequence
from dataclasses import dataclass

from millstream import SearchCount
from millstream_server.cli.logs.local_counts import Period, local_counts
from millstream_server.cli.logs.rendering.counts import (
    Count,
    chart_by_value,
    chart_over_time,
    count_object,
    in_buckets,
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
    counts = _counts(session, grouping, buckets)
    session.hits = sum(count.hits for count in counts)
    if not fields and buckets is None:
        screen.write(b"%d\n" % session.hits)
    elif form == "jsonl":
        screen.write(json_lines(count_object(count, fields, buckets) for count in counts))
    elif counts and buckets is not None:
        numbers = _bucket_numbers(counts, buckets, since_ms, last_ms)
        screen.write_rows(chart_over_time(counts, buckets, numbers, screen.width))
    elif counts:
        shown = counts[: grouping.rows_max]
        screen.write_rows(chart_by_value(shown, fields, session.hits, screen.width))
        if len(shown) < len(counts):
            screen.note(f"These are the top {len(shown):,} of {len(counts):,} groups: use --all.")


def _counts(session: Session, grouping: Grouping, buckets: Buckets | None) -> list[Count]:
    fields, since_ms, until_ms = grouping.fields, grouping.since_ms, grouping.until_ms
    if buckets is None:
        found = session.counts(by=fields, since=since_ms, until=until_ms)
        return in_buckets(((None, group.values, group.count) for group in found), None)

    def count(period: Period) -> list[SearchCount]:
        session.report_failures()  # The next search replaces the failures of the previous one.
        return session.counts(
            by=fields,
            every=buckets.interval_ms,
            origin=period.origin_ms,
            since=period.since_ms,
            until=period.until_ms,
        )

    return in_buckets(local_counts(count, buckets, since_ms, until_ms), buckets)


def _bucket_numbers(
    counts: Sequence[Count], buckets: Buckets, since_ms: int | None, last_ms: int
) -> range:
    """Return the buckets of the time range. Without a start, they span only the hits."""
    numbers = [counts[0].bucket or 0, counts[-1].bucket or 0]
    if since_ms is not None:
        numbers += [buckets.number_of(since_ms), buckets.number_of(max(since_ms, last_ms))]
    return range(min(numbers), max(numbers) + 1)
