"""Decides which part of a sealed segment is uploaded, and measures how long records have waited."""

from collections.abc import Sequence
from operator import sub
from typing import NamedTuple

_ARRIVALS_MAX = 64


def upload_start(local: range, archived: Sequence[range], end_offset: int) -> int | None:
    """Return the offset from which a local segment is uploaded, or None if that gains nothing.

    ``local`` has the segment's offsets from the log start offset on, ``archived`` those of the
    entries that overlap it, and ``end_offset`` is where the archive continues. An upload replaces
    only whole entries. Another replica may have written them, so their boundaries can differ.
    """
    covered = [entry for entry in archived if entry.start >= local.start]
    if local.stop > end_offset:
        return covered[0].start if covered else end_offset
    if len(covered) > 1 and covered[-1].stop == local.stop:
        return covered[0].start
    return None


class _Arrival(NamedTuple):
    """The records just below ``end_offset`` have waited since ``time_ms``."""

    end_offset: int
    time_ms: int


class ArrivalTimes:
    """Remembers when a growing end offset passed the records that are not archived yet. Times are
    monotonic."""

    __slots__ = ("_arrivals",)

    def __init__(self) -> None:
        self._arrivals: list[_Arrival] = []

    def observe(self, archived_end: int, end_offset: int, now_ms: int) -> None:
        """Record that the records between two offsets are waiting."""
        arrivals = self._arrivals
        while arrivals and arrivals[0].end_offset <= archived_end:
            del arrivals[0]
        if end_offset > (arrivals[-1].end_offset if arrivals else archived_end):
            arrivals.append(_Arrival(end_offset, now_ms))
        if len(arrivals) > _ARRIVALS_MAX:
            self._join_closest()

    def _join_closest(self) -> None:
        """Join two neighbours, which overestimates the age of the later records slightly."""
        arrivals = self._arrivals
        times_ms = [arrival.time_ms for arrival in arrivals]
        spans_ms = list(map(sub, times_ms[2:], times_ms))
        index = spans_ms.index(min(spans_ms))
        joined = _Arrival(arrivals[index + 1].end_offset, arrivals[index].time_ms)
        arrivals[index : index + 2] = [joined]

    def age_ms(self, now_ms: int) -> int:
        """Return how long the oldest record has waited, or 0 if there is none."""
        return now_ms - self._arrivals[0].time_ms if self._arrivals else 0
