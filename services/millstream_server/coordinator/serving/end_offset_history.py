"""Records when a log was first seen to reach each end offset, to measure group lag in time.

Every commit of every group can add a sample, and a group may be days behind. So old samples are
thinned out instead of dropped: the distance between two samples grows with their age.
"""

from bisect import bisect_right
from itertools import pairwise
from operator import itemgetter

_SAMPLES_MAX = 128
_SAMPLES_AFTER_THINNING = 96
# Thinning starts by allowing this error relative to the lag, and allows more until it is done.
_FIRST_TOLERANCE = 0.01
_end_offset = itemgetter(1)


class EndOffsetHistory:
    """The samples of one log. Times are monotonic milliseconds."""

    __slots__ = ("_samples",)

    def __init__(self) -> None:
        # (time, end offset), both ascending.
        self._samples: list[tuple[int, int]] = []

    def __len__(self) -> int:
        return len(self._samples)

    def add(self, end_offset: int, now_ms: int) -> None:
        """Record the current end offset."""
        samples = self._samples
        # If the log was truncated, its remaining records are as old as they were before.
        since_ms = now_ms
        while samples and samples[-1][1] >= end_offset:
            since_ms = samples.pop()[0]
        samples.append((since_ms, end_offset))
        if len(samples) > _SAMPLES_MAX:
            tolerance = _FIRST_TOLERANCE
            while len(self._samples) > _SAMPLES_AFTER_THINNING:
                self._thin_out(tolerance, now_ms)
                tolerance *= 1.25

    def age_ms(self, offset: int, now_ms: int) -> int:
        """Return the minimum age of the record at this offset, or 0 if the log has no such
        record."""
        index = bisect_right(self._samples, offset, key=_end_offset)
        return now_ms - self._samples[index][0] if index < len(self._samples) else 0

    def _thin_out(self, tolerance: float, now_ms: int) -> None:
        """Drop the samples whose neighbours are close together in proportion to their age."""
        samples = self._samples
        kept = [samples[0]]
        for sample, (next_ms, _) in pairwise(samples[1:]):
            if next_ms - kept[-1][0] > tolerance * (now_ms - next_ms + 1):
                kept.append(sample)
        self._samples = [*kept, samples[-1]]
