"""Ranges of a partition's offsets. This module is pure."""

from collections.abc import Iterable

#: The offsets from ``start`` up to, but not including, ``stop``. An empty range is false.
OffsetRange = range


def uncovered(offsets: OffsetRange, covered: Iterable[OffsetRange]) -> list[OffsetRange]:
    """Return the parts of ``offsets`` that lie before, between and after the ``covered`` ranges,
    which must be in ascending order, and must each overlap ``offsets``."""
    parts = []
    start = offsets.start
    for each in covered:
        parts.append(OffsetRange(start, each.start))
        start = each.stop
    parts.append(OffsetRange(start, offsets.stop))
    return [part for part in parts if part]
