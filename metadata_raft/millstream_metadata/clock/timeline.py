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
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec import Struct

#: Clocks that differ by no more than this agree. It is far above the error of any time service.
TOLERANCE_MS = 60_000
#: How often the controller stores the time. Each write wakes the disks of an idle cluster.
CHECKPOINT_MS = 600_000
#: By how much a period's readings can exceed its known end, because a crash ended it.
UNRECORDED_MS = CHECKPOINT_MS + TOLERANCE_MS
# An older timestamp says nothing about its sender's clock. The value is arbitrary.
_SENDING_MS_MAX = 3_600_000


class ClockJump(Struct, frozen=True):
    """A step of the cluster's clock, in either direction."""

    from_ms: int
    to_ms: int
    #: The step, less the time that has really passed during it.
    skipped_ms: int
    #: True until the clock returns, or the jump is accepted.
    is_unexplained: bool = False
    #: True if no monotonic clock can refute it.
    may_be_real: bool = False
    #: True if all nodes were stopped during it.
    is_downtime: bool = False


class _Period(NamedTuple):
    start_ms: int
    end_ms: int
    # Adding this converts a reading of this period to the current period.
    correction_ms: int

    def contains(self, reading_ms: int) -> bool:
        return self.start_ms - TOLERANCE_MS <= reading_ms <= self.end_ms + TOLERANCE_MS


class Timeline(Struct, frozen=True):
    """The current wall-clock time, with the jumps before it, oldest first. The two belong together,
    so code that deletes by age receives this value instead of a number."""

    wall_ms: int
    jumps: tuple[ClockJump, ...] = ()
    #: True if a jump may be missing. All stored times then have the age 0. This reaches only a
    #: limit of 0, which any real age would reach too.
    is_stale: bool = False
    #: True if the machine's own clock is wrong, so that the time is only accurate to the tolerance.
    is_estimated: bool = False

    def as_known(self) -> "Timeline":
        """Return the timeline for monitoring, which must not hide an age when it is stale."""
        return Timeline(self.wall_ms, self.jumps)

    def age_ms(self, stored_ms: int) -> int:
        """Return the time that has really passed since a stored time. It is negative for a time in
        the future that no jump explains."""
        return self.wall_ms - self.corrected(stored_ms)

    def corrected(self, stored_ms: int) -> int:
        """Return a stored time as the current clock would have read it."""
        if self.is_stale:
            return self.wall_ms
        if not self.jumps:
            return stored_ms
        converted_ms = self._converted(stored_ms)
        if stored_ms > self.wall_ms + TOLERANCE_MS:
            return converted_ms
        # A jump back may have undone a gap that wrongly counted as real.
        return max(converted_ms, stored_ms)

    def at(self, stored_ms: int) -> "Timeline":
        """Return the timeline that measures ages up to a recent stored time."""
        return Timeline(self.as_known().corrected(stored_ms), self.jumps, self.is_stale)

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

    def is_certain(self, stored_ms: int) -> bool:
        """Return False if a time is in the future, or if the clock has shown it more than once. A
        machine without a battery shows the same times after every boot, so the age of such a record
        must also be derived from later records."""
        count = sum(period.contains(stored_ms) for period in self._periods())
        return count <= 1 and self.age_ms(stored_ms) >= 0

    @property
    def reached_ms(self) -> int:
        """The latest date that has passed, whether or not the unexplained jumps are real."""
        return 0 if self.is_stale else self.wall_ms - max(0, unexplained_ms(self.jumps))

    @property
    def continuous_ms(self) -> int:
        """The time that the clock would show without its jumps. Due times use this scale."""
        return self.wall_ms - skipped_ms(self.jumps)

    @property
    def is_provisional(self) -> bool:
        """True if ``continuous_ms`` may yet step ahead, as when a gap begins to count as real."""
        return self.is_estimated or any(jump.is_unexplained for jump in self.jumps)

    def due_ms(self, deadline_ms: int, *, sent_ms: int, appended_ms: int) -> int:
        """Convert a sender's deadline to the scale of ``continuous_ms``. The timestamp of its
        record shows whether the sender's clock has jumped together with the cluster's."""
        if not self.jumps:
            return deadline_ms
        arrival_ms = self._converted(appended_ms)
        corrections_ms = (period.correction_ms for period in self._periods())
        correction_ms = min(corrections_ms, key=lambda ms: abs(sent_ms + ms - arrival_ms))
        if abs(sent_ms + correction_ms - arrival_ms) > _SENDING_MS_MAX:
            correction_ms = arrival_ms - appended_ms
        return deadline_ms + correction_ms - skipped_ms(self.jumps)

    def _converted(self, stored_ms: int) -> int:
        for period in self._periods():
            if period.contains(stored_ms):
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


def skipped_ms(jumps: Iterable[ClockJump]) -> int:
    """Return how far these jumps have moved the clock ahead of the time that has passed."""
    return sum(jump.skipped_ms for jump in jumps)


def unexplained_ms(jumps: Iterable[ClockJump]) -> int:
    """Return how far the unexplained jumps have moved the clock ahead, in total."""
    return skipped_ms(jump for jump in jumps if jump.is_unexplained)


def went_back(earlier_ms: int, later_ms: int) -> bool:
    """Return True if the clock has jumped back between two consecutive readings. A file is dated by
    its greatest append time, so it must not have records from both sides of such a jump."""
    return later_ms < earlier_ms - TOLERANCE_MS
