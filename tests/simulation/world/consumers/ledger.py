"""Compares the offsets that a coordinator stores for a group with what its programs allowed.

- ``commit-unasked``: an offset is stored only if a program asked to commit it, or if a program with
  automatic commits had processed exactly the records before it (invariant 66, commits).
- ``lowered-without-seek``: an offset decreases only after a seek of the partition's owner
  (invariant 29, committed offsets).
- ``processed-not-committed``, ``replay-not-committed``: a commit that is due reaches the
  coordinator (invariant 67, automatic commits).
- ``offset-expired``: the offset of a partition that is being read is not deleted (invariant 68).

With ``latest``, any offset may become a partition's first one. It is the only way to start, so a
record that is delivered before it is stored is out of turn (invariant 72, starting positions).
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.simulation.world.consumers.targets import Target, gaps
from tests.simulation.world.group_history import GroupHistory, Place

# A consumer that has just been assigned a partition cannot have renewed its offset yet.
_RENEWAL_S = 5.0


class Seek(NamedTuple):
    """The latest seek of a consumer in a partition."""

    consumer: str
    at_s: float
    # Only a member's commits are fenced when another consumer takes over.
    by_member: bool


@dataclass(eq=False, slots=True)
class DueCommit:
    """An offset between two positions must be stored at some moment."""

    place: Place
    target: Target
    reason: str
    is_met: bool = False


class _Finding(NamedTuple):
    """A violation, unless one of the ranges turns out to hold no record."""

    name: str
    place: Place
    text: str
    unless_empty: list[range]


@dataclass
class _Partition:
    # None if the group has no offset.
    stored: int | None = None
    # Reading starts at one of these offsets.
    ever_stored: set[int] = field(default_factory=set)
    # The offsets that may be committed, each with the seek that allows it to lower the offset.
    allowed: set[tuple[Target, Seek | None]] = field(default_factory=set)
    due: list[DueCommit] = field(default_factory=list)
    # When each consumer last received records.
    received_at_s: dict[str, float] = field(default_factory=dict)
    received_end: int = 0
    # Since when a consumer has had the partition assigned to itself.
    self_assigned_at_s: float | None = None

    def allows_lowering(self, seek: Seek | None) -> bool:
        if seek is None:
            return False
        later = {name for name, at_s in self.received_at_s.items() if at_s > seek.at_s}
        return not seek.by_member or later <= {seek.consumer}


class Ledger:
    """The ledger of one group."""

    def __init__(self, name: str, now_s: Callable[[], float], *, uses_latest: bool = False) -> None:
        self.name = name
        self._uses_latest = uses_latest
        self.now_s = now_s
        # Checks that a partition has one owner at a time.
        self.owners = GroupHistory(name)
        # True once all faults are over, so that a commit must succeed.
        self.is_calm = False
        # When the session of a closed static member expires. Until then, only members may commit.
        self.reserved_until_s = 0.0
        self._partitions: dict[Place, _Partition] = defaultdict(
            lambda: _Partition(ever_stored=set() if uses_latest else {0})
        )
        self._findings: list[_Finding] = []

    # What the programs do

    def committed_target(self, place: Place) -> Target:
        """Return the position of a consumer that starts at the committed offset."""
        return Target.looked_up(among=self._partitions[place].ever_stored)

    def received_end(self, place: Place) -> int:
        """Return the offset after the highest record that any program has received."""
        return self._partitions[place].received_end

    def received(self, consumer: str, place: Place, offsets: list[int]) -> None:
        """Record that a call has returned records."""
        known = self._partitions[place]
        known.received_at_s[consumer] = self.now_s()
        known.received_end = max(known.received_end, offsets[-1] + 1)
        self.owners.delivered(consumer, place, offsets, self.now_s())

    def allow(self, place: Place, target: Target, seek: Seek | None) -> None:
        """Allow an offset to be committed, at any time from now on."""
        self._partitions[place].allowed.add((target, seek))

    def set_self_assigned(self, place: Place, is_assigned: bool) -> None:
        """Record that a consumer begins or stops reading a partition without being a member."""
        self._partitions[place].self_assigned_at_s = self.now_s() if is_assigned else None

    def expect(self, place: Place, target: Target, reason: str) -> DueCommit:
        """Begin to wait for a commit. Pass the result to ``check_due`` or ``waive``."""
        due = DueCommit(place, target, reason)
        known = self._partitions[place]
        known.due.append(due)
        self._meet_due(known)
        return due

    def waive(self, due: DueCommit) -> None:
        """Stop waiting for a commit."""
        due.is_met = True

    def check_due(self, due: DueCommit) -> None:
        """Check that an expected commit has been stored by now."""
        if not due.is_met:
            self.waive(due)
            stored = self.stored(due.place)
            name = "replay" if stored > due.target.high else "processed"
            text = f"{due.reason}, but {stored} is committed instead of {due.target}"
            self.check(f"{name}-not-committed", due.place, stored, [due.target], text)

    # What the coordinators do

    def stored(self, place: Place) -> int:
        """Return the offset at which a new consumer would start."""
        return self._partitions[place].stored or 0

    def loaded(self, place: Place, offset: int | None) -> None:
        """Record the offset that a coordinator has loaded. It may lack unacknowledged commits."""
        known = self._partitions[place]
        known.stored = offset
        if offset is not None:
            known.ever_stored.add(offset)
        self._meet_due(known)

    def changed(self, place: Place, offset: int | None) -> None:
        """Check an offset that a coordinator has accepted, or with None has deleted."""
        known, before = self._partitions[place], self.stored(place)
        if offset is None:
            since_s = known.self_assigned_at_s
            if since_s is not None and self.now_s() - since_s > _RENEWAL_S:
                text = f"{before} was deleted, although it is being read since {since_s:.3f} s"
                self.note("offset-expired", place, text)
        elif offset > before and not (self._uses_latest and known.stored is None):
            targets = [target for target, _ in known.allowed]
            text = f"{offset} is committed after {before}, but no program has reached it"
            self.check("commit-unasked", place, offset, [*targets, Target.at(before)], text)
        elif offset < before:
            targets = [target for target, seek in known.allowed if known.allows_lowering(seek)]
            text = f"{offset} is committed after {before}"
            self.check("lowered-without-seek", place, offset, [*targets, Target.at(before)], text)
        self.loaded(place, offset)

    def _meet_due(self, known: _Partition) -> None:
        for due in known.due:
            due.is_met |= due.target.low <= (known.stored or 0) <= due.target.high
        known.due = [due for due in known.due if not due.is_met]

    # Violations

    def check(
        self, name: str, place: Place, offset: int, targets: Iterable[Target], text: str
    ) -> None:
        """Record a violation unless the offset is one of the targets. Offsets without records do
        not count, and are known only at the end of the schedule."""
        found = gaps(offset, targets)
        if all(found):
            self._note(name, place, text, found)

    def note(self, name: str, place: Place, text: str) -> None:
        """Record a violation."""
        self._note(name, place, text, [])

    def _note(self, name: str, place: Place, text: str, unless_empty: list[range]) -> None:
        text = f"{self.name} {tuple(place)} at {self.now_s():.3f} s: {text}"
        self._findings.append(_Finding(name, place, text, unless_empty))

    def violations(
        self, records: Collection[tuple[Place, int]], excused: Collection[Place]
    ) -> Iterator[tuple[str, str]]:
        """Yield the violations, as (name, text). ``records`` are those that certainly exist, and
        the ``excused`` partitions were allowed to lose records."""
        yield from self.owners.found
        for name, place, text, ranges in self._findings:
            has_records = (any((place, offset) in records for offset in gap) for gap in ranges)
            if place not in excused and all(has_records):
                yield name, text
