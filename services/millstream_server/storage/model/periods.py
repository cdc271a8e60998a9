"""Describes the timestamps of many records by a few *periods*, so that searches can skip them.

One device with a wrong year stretches the range from a file's oldest to its newest line over a
year, and every search within that year would have to read the file. The periods leave out the
longest gaps. Such a file has two: one for the device's lines, and one for all others.

Periods may always cover more than the records, but never less. Without any, the times are unknown.
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise

#: The first and the last time of each period, in ascending order.
Periods = tuple[tuple[int, int], ...]
#: Shorter gaps are not worth storing, because a search would save at most an hour of records.
GAP_MS_MIN = 3_600_000
# Arbitrary. It limits the size of the manifests.
_PERIODS_MAX = 8
_EARLIEST_MS = -(1 << 63)


def merged(periods: Iterable[tuple[int, int]]) -> Periods:
    """Return a few periods that cover all the given ones."""
    apart: list[tuple[int, int]] = []
    for first_ms, last_ms in sorted(periods):
        if apart and first_ms - apart[-1][1] < GAP_MS_MIN:
            apart[-1] = apart[-1][0], max(apart[-1][1], last_ms)
        else:
            apart.append((first_ms, last_ms))
    if len(apart) <= _PERIODS_MAX:
        return tuple(apart)
    gaps = [(last_ms, first_ms) for (_, last_ms), (first_ms, _) in pairwise(apart)]
    longest = sorted(gaps, key=lambda gap: gap[0] - gap[1])[: _PERIODS_MAX - 1]
    ends_ms, starts_ms = zip(*sorted(longest), strict=True)
    return tuple(zip((apart[0][0], *starts_ms), (*ends_ms, apart[-1][1]), strict=True))


def union(parts: Sequence[Periods]) -> Periods:
    """Return the periods of several parts together. They are unknown if those of any part are."""
    return merged(period for part in parts for period in part) if all(parts) else ()


def up_to(newest_ms: int) -> Periods:
    """Return the periods of records that have only an upper bound."""
    return ((_EARLIEST_MS, newest_ms),)


def bounds_within(periods: Periods, times_ms: range) -> tuple[int, int] | None:
    """Return the start of the first and the end of the last period that overlaps a time range, or
    None if no period does."""
    found = [each for each in periods if each[0] < times_ms.stop and each[1] >= times_ms.start]
    return (found[0][0], found[-1][1]) if found else None
