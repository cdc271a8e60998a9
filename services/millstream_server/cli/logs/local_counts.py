"""Counts hits in buckets of local time, although brokers count in buckets of a fixed length.

On the other side of a change to or from daylight saving time, the brokers' buckets begin an hour
early or late. Each such period that has hits is counted again, with an origin that suits it.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from millstream import SearchCount
from millstream_server.cli.logs.rendering.local_time import Buckets, local


class Period(NamedTuple):
    """A time range, and a time at which one of the brokers' buckets begins."""

    since_ms: int | None
    until_ms: int | None
    origin_ms: int


def local_counts(
    count: Callable[[Period], Sequence[SearchCount]],
    buckets: Buckets,
    since_ms: int | None,
    until_ms: int | None,
) -> Iterator[tuple[int, SearchCount]]:
    """Yield the starts and the groups of time ranges that each lie within one local bucket.
    ``count`` returns the brokers' counts for a period, sorted by time."""
    periods = [Period(since_ms, until_ms, buckets.origin_ms)]
    while periods:
        period = periods.pop()
        parts = [(_times_ms(group, period, buckets), group) for group in count(period)]
        for is_aligned, neighbors in groupby(parts, lambda part: _is_aligned(part[0], buckets)):
            stretch = list(neighbors)
            if not is_aligned:
                start_ms, end_ms = stretch[0][0].start, stretch[-1][0].stop
                again = Period(start_ms, end_ms, buckets.start_of(buckets.number_of(start_ms) + 1))
                # No origin helps where the clock was set back across the start of a bucket.
                if again != period:
                    periods.append(again)
                    continue
            yield from ((times_ms.start, group) for times_ms, group in stretch)


def _times_ms(group: SearchCount, period: Period, buckets: Buckets) -> range:
    assert group.bucket_start_ms is not None
    start_ms, end_ms = group.bucket_start_ms, group.bucket_start_ms + buckets.interval_ms
    return range(
        start_ms if period.since_ms is None else max(start_ms, period.since_ms),
        end_ms if period.until_ms is None else min(end_ms, period.until_ms),
    )


def _is_aligned(times_ms: range, buckets: Buckets) -> bool:
    """True if the times lie within one local bucket, or have no local time."""
    if buckets.number_of(times_ms.start) == buckets.number_of(times_ms.stop - 1):
        return True
    return local(times_ms.start) is None or local(times_ms.stop) is None
