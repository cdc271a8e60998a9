"""Prints the counts of ``millstream search``."""

from collections.abc import Sequence
from dataclasses import dataclass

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
    found = session.counts(
        by=fields,
        every=buckets and buckets.step_ms,
        origin=buckets and buckets.origin_ms,
        since=since_ms,
        until=grouping.until_ms,
    )
    counts = in_buckets(((one.bucket_start_ms, one.values, one.count) for one in found), buckets)
    if not fields and buckets is None:
        screen.write(b"%d\n" % session.hits)
    elif form == "jsonl":
        screen.write(json_lines(count_object(one, fields, buckets) for one in counts))
    elif counts and buckets is not None:
        numbers = _bucket_numbers(counts, buckets, since_ms, last_ms)
        screen.write_rows(chart_over_time(counts, buckets, numbers, screen.width))
    elif counts:
        shown = counts[: grouping.rows_max]
        screen.write_rows(chart_by_value(shown, fields, session.hits, screen.width))
        if len(shown) < len(counts):
            screen.note(f"These are the top {len(shown):,} of {len(counts):,} groups: use --all.")


def _bucket_numbers(
    counts: Sequence[Count], buckets: Buckets, since_ms: int | None, last_ms: int
) -> range:
    """Return the buckets of the time range. Without a start, they span only the hits."""
    numbers = [counts[0].bucket or 0, counts[-1].bucket or 0]
    if since_ms is not None:
        numbers += [buckets.number_of(since_ms), buckets.number_of(max(since_ms, last_ms))]
    return range(min(numbers), max(numbers) + 1)
