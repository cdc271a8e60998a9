"""Counts hits in buckets of local time, although brokers count in buckets of a fixed length.

On the other side of a change to or from daylight saving time, the brokers' buckets begin an hour
early or late. Each such period that has hits is counted again, with an origin that suits it.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from millstream import SearchCount
from millstream_server.cli.commands.logs.rendering.local_time import LocalTimeBuckets, local


class Period(NamedTuple):
    """A time range, and a time at which one of the brokers' buckets begins."""

    since_ms: int | None
    until_ms: int | None
    origin_ms: int


def local_counts(
    count: Callable[[Period], Sequence[SearchCount]],
    buckets: LocalTimeBuckets,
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


def in_whole_buckets(
    steps: Iterable[tuple[int, SearchCount]],
    count: Callable[[int, int], Sequence[SearchCount]],
    buckets: LocalTimeBuckets,
    until_ms: int | None,
) -> Iterator[tuple[int, SearchCount]]:
    """Count each bucket again that ``local_counts`` has divided, such as a day of 25 hours, because
    statistics cannot be added up. ``count`` returns the groups between two times."""
    ordered = sorted(steps, key=lambda step: step[0])
    for number, members in groupby(ordered, lambda step: buckets.number_of(step[0])):
        parts = list(members)
        if (start_ms := parts[0][0]) == parts[-1][0]:
            yield from parts
        else:
            end_ms = buckets.start_of(number + 1)
            groups = count(start_ms, end_ms if until_ms is None else min(end_ms, until_ms))
            yield from ((start_ms, group) for group in groups)


def _times_ms(group: SearchCount, period: Period, buckets: LocalTimeBuckets) -> range:
    assert group.bucket_start_ms is not None
    start_ms, end_ms = group.bucket_start_ms, group.bucket_start_ms + buckets.interval_ms
    return range(
        start_ms if period.since_ms is None else max(start_ms, period.since_ms),
        end_ms if period.until_ms is None else min(end_ms, period.until_ms),
    )


def _is_aligned(times_ms: range, buckets: LocalTimeBuckets) -> bool:
    """True if the times lie within one local bucket, or have no local time."""
    if buckets.number_of(times_ms.start) == buckets.number_of(times_ms.stop - 1):
        return True
    return local(times_ms.start) is None or local(times_ms.stop) is None
