"""Computes the real age of a stored time, across the jumps of the cluster's clock.

Stored times are readings of the wall clock, and are never rewritten. The jumps divide the clock's
history into *periods*, during each of which it ran steadily. Suppose that the clock jumps a year
ahead at 12:00, and returns a minute later::

    period   readings                      correction at 12:00:30   correction afterwards
    first    up to 12:00                   plus a year              none
    second   12:00 to 12:01 of next year   none                     minus a year
    third    from 12:01                                             none

A reading that several periods contain belongs to the latest of them. In doubt, a record is
therefore younger, and is deleted later.
"""

import sys
from collections.abc import Iterator
from typing import NamedTuple

from msgspec import Struct

#: Clocks that differ by no more than this agree. It is far above the error of any time service.
TOLERANCE_MS = 60_000
#: How often the controller stores the time. Each write wakes the disks of an idle cluster.
CHECKPOINT_MS = 600_000
#: By how much a period's readings can exceed its known end, because a crash ended it.
UNRECORDED_MS = CHECKPOINT_MS + TOLERANCE_MS


class ClockJump(Struct, frozen=True):
    """A step of the cluster's clock, in either direction."""

    from_ms: int
    to_ms: int
    #: The step, less the time that has really passed during it.
    skipped_ms: int
    #: True until the clock returns, or the jump is accepted.
    is_unexplained: bool = False


class _Period(NamedTuple):
    start_ms: int
    end_ms: int
    # Adding this converts a reading of this period to the current period.
    correction_ms: int


class Timeline(Struct, frozen=True):
    """The current wall-clock time, with the jumps before it, oldest first. The two belong together,
    so code that deletes by age receives this value instead of a number."""

    wall_ms: int
    jumps: tuple[ClockJump, ...] = ()

    @classmethod
    def unverified(cls, wall_ms: int) -> "Timeline":
        """Return a timeline on which all stored times are recent, so that nothing expires."""
        return cls(wall_ms, (ClockJump(0, wall_ms, wall_ms),))

    def age_ms(self, stored_ms: int) -> int:
        """Return the time that has really passed since a stored time. It is negative for a time in
        the future that no jump explains."""
        return self.wall_ms - self.corrected(stored_ms)

    def corrected(self, stored_ms: int) -> int:
        """Return a stored time as the current clock would have read it."""
        if not self.jumps:
            return stored_ms
        converted_ms = self._converted(stored_ms)
        if stored_ms > self.wall_ms + TOLERANCE_MS:
            return converted_ms
        # A jump back may have undone a gap that wrongly counted as real.
        return max(converted_ms, stored_ms)

    def at(self, stored_ms: int) -> "Timeline":
        """Return the timeline that measures ages up to a recent stored time."""
        return Timeline(self.corrected(stored_ms), self.jumps)

    def explains(self, earlier_ms: int, later_ms: int) -> bool:
        """Return True if a known jump lies between two consecutive readings that decrease."""
        return any(
            went_back(jump.from_ms, jump.to_ms)
            and jump.to_ms - TOLERANCE_MS <= later_ms < earlier_ms <= jump.from_ms + UNRECORDED_MS
            for jump in self.jumps
        )

    def skipped_within(self, age_ms: int) -> int:
        """Return by how much a stored time of at most this age can look older than it is."""
        return max(
            period.correction_ms
            for period in self._periods()
            if period.end_ms + period.correction_ms >= self.wall_ms - max(0, age_ms)
        )

    @property
    def reached_ms(self) -> int:
        """The latest deadline that has passed, whether or not the unexplained jumps are real."""
        return self.wall_ms - max(0, unexplained_ms(self.jumps))

    def reached_since_jumps(self) -> list[range]:
        """Return the deadlines after ``reached_ms`` that have passed too, because they were set by
        the clock after an unexplained jump."""
        return [
            range(period.start_ms - TOLERANCE_MS, self.wall_ms - period.correction_ms + 1)
            for jump, period in zip(reversed(self.jumps), self._periods(), strict=False)
            if jump.is_unexplained and period.correction_ms >= 0
        ]

    def _converted(self, stored_ms: int) -> int:
        for period in self._periods():
            if period.start_ms - TOLERANCE_MS <= stored_ms <= period.end_ms + TOLERANCE_MS:
                return stored_ms + period.correction_ms
            if period.end_ms < stored_ms <= period.end_ms + UNRECORDED_MS:
                return period.end_ms + period.correction_ms
        # The clock has skipped this reading, so it counts from the moment of that jump.
        for jump, period in zip(reversed(self.jumps), self._periods(), strict=False):
            if jump.from_ms < stored_ms < jump.to_ms:
                return period.start_ms + period.correction_ms
        return stored_ms

    def _periods(self) -> Iterator[_Period]:
        """Yield the periods, newest first."""
        end_ms = self.wall_ms
        correction_ms = 0
        for jump in reversed(self.jumps):
            yield _Period(jump.to_ms, end_ms, correction_ms)
            end_ms = jump.from_ms
            correction_ms += jump.skipped_ms
        yield _Period(-sys.maxsize, end_ms, correction_ms)


def unexplained_ms(jumps: tuple[ClockJump, ...]) -> int:
    """Return how far the unexplained jumps have moved the clock ahead, in total."""
    return sum(jump.skipped_ms for jump in jumps if jump.is_unexplained)


def went_back(earlier_ms: int, later_ms: int) -> bool:
    """Return True if the clock has jumped back between two consecutive readings. A file is dated by
    its greatest append time, so it must not have records from both sides of such a jump."""
    return later_ms < earlier_ms - TOLERANCE_MS
