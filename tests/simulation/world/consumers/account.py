"""Follows one consumer's positions from its program's calls, by the consumer's contract.

The account tells the ledger which commits are allowed or due, and checks each delivery
(invariant 65, delivery):

- ``record-of-other-partition``: the partition is assigned, and not revoked or lost.
- ``record-while-paused``: the partition is not paused.
- ``record-out-of-turn``: the record is the next one after the last delivered record or seek.
"""

from collections.abc import Collection, Generator, Iterable, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests.simulation.world.consumers.ledger import DueCommit, Ledger, Seek
from tests.simulation.world.consumers.targets import Target
from tests.simulation.world.group_history import Place


@dataclass
class _Reading:
    """A partition from its assignment on. It is kept until the next assignment, because ``commit``
    includes a revoked partition until the consumer has released it."""

    position: Target
    processed: Target
    # The position when the program last asked for more. If that call has failed, or was cancelled,
    # the consumer counts the records before either this position or ``processed`` as processed.
    asked_at: Target | None = None
    is_assigned: bool = False
    is_paused: bool = False
    seek: Seek | None = None
    # True if no record has arrived since the last seek.
    awaits_seek: bool = False
    # The highest offset that the program has committed by name since the last seek, if that may be
    # ahead of the position. Lower commits are rejected until the position has passed it.
    committed_ahead: int = 0
    due: list[DueCommit] = field(default_factory=list)


class Account:
    """The positions of one consumer, as its program knows them."""

    def __init__(self, name: str, ledger: Ledger, *, auto_commit: bool) -> None:
        self.name = name
        self.ledger = ledger
        self.is_member = True
        # True while the consumer closes or unsubscribes. This makes no record processed, not even
        # if the listener calls ``commit``.
        self.is_ending = False
        self._auto_commit = auto_commit
        self._readings: dict[Place, _Reading] = {}
        # The offsets of each pending call of ``commit``, or None for the positions.
        self._commit_calls: list[Mapping[Place, int] | None] = []

    @property
    def places(self) -> list[Place]:
        """The partitions that the program knows to be assigned."""
        return sorted(place for place, reading in self._readings.items() if reading.is_assigned)

    @property
    def awaits_auto_commit(self) -> bool:
        """True if an automatic commit must change an offset now."""
        processed = {place: self._of(place).processed for place in self.places}
        return (self._auto_commit and self.ledger.is_calm) and any(
            target.is_resolved and target.low != self.ledger.stored(place)
            for place, target in processed.items()
        )

    def _of(self, place: Place) -> _Reading:
        if place not in self._readings:
            start = self.ledger.committed_target(place)
            self._readings[place] = _Reading(start, start)
        return self._readings[place]

    # Assignments

    def assigned(self, places: Iterable[Place]) -> None:
        """Record a call of ``on_assign``, or of ``assign`` with new partitions."""
        for place in places:
            before = self._readings.pop(place, None)
            reading = self._of(place)
            reading.is_assigned = True
            self.ledger.owners.assigned(self.name, place, self.ledger.now_s())
            if not self.is_member:
                self.ledger.set_self_assigned(place, True)
            elif before is not None and before.awaits_seek:
                # The listener is notified late, so the seek may belong to this assignment already.
                reading.position = reading.processed = Target.looked_up()
                reading.seek = before.seek

    def revoked(self, places: Iterable[Place]) -> None:
        """Record that partitions were revoked or unassigned."""
        self.lost(places)
        for place in places:
            self._of(place).awaits_seek = False

    def lost(self, places: Iterable[Place]) -> None:
        """Record that partitions were lost."""
        for place in places:
            self._of(place).is_assigned = False
            self.ledger.set_self_assigned(place, False)

    def set_paused(self, place: Place, is_paused: bool) -> None:
        """Record a call of ``pause`` or ``resume``."""
        self._of(place).is_paused = is_paused

    # Positions

    def sought(self, place: Place, target: Target) -> None:
        """Record a seek, which declares everything before its target processed."""
        reading = self._of(place)
        reading.position = reading.processed = target
        reading.asked_at = None
        reading.seek = Seek(self.name, self.ledger.now_s(), self.is_member)
        reading.awaits_seek = True
        reading.committed_ahead = 0
        self._waive_due(reading)
        if self._auto_commit:
            self.ledger.allow(place, target, reading.seek)
        self._allow_pending_commits()

    def _waive_due(self, reading: _Reading) -> None:
        for due in reading.due:
            self.ledger.waive(due)
        reading.due.clear()

    def asks_for_more(self) -> None:
        """Record the start of a call that may count the delivered records as processed. If it
        fails or is cancelled, it may not have got that far."""
        for reading in self._readings.values():
            reading.asked_at = reading.position
        if self._auto_commit:
            self._allow_positions()

    def all_processed(self) -> None:
        """Record that the delivered records certainly count as processed."""
        for reading in self._readings.values():
            reading.processed = reading.position

    def returned(self, offsets: Mapping[Place, list[int]], assignment: Collection[Place]) -> None:
        """Check the records that a call has just returned, with the result of ``assignment()``."""
        self.all_processed()
        for place, delivered in offsets.items():
            self._check_delivery(place, delivered, is_listed=place in assignment)
            self.ledger.received(self.name, place, delivered)
        self._allow_pending_commits()

    def _check_delivery(self, place: Place, offsets: list[int], *, is_listed: bool) -> None:
        reading, ledger = self._of(place), self.ledger
        text = f"{self.name} received the offsets {offsets[0]} to {offsets[-1]}"
        if not (reading.is_assigned and is_listed):
            ledger.note("record-of-other-partition", place, f"{text}, which it does not own")
        elif reading.is_paused:
            ledger.note("record-while-paused", place, text)
        for offset in offsets:
            position = reading.position
            if offset != position.low or not position.is_resolved:
                text = f"{self.name} received offset {offset} at position {position}"
                ledger.check("record-out-of-turn", place, offset, [position], text)
            position.resolve(offset)
            reading.position = Target.at(offset + 1)
        reading.awaits_seek = False
        for due in reading.due:
            due.target.high = max(due.target.high, reading.position.high)

    # ``process``

    @contextmanager
    def processing(self) -> Generator[None]:
        """Record a call of ``process``, which commits automatically whatever the setting is."""
        setting, self._auto_commit = self._auto_commit, True
        self.asks_for_more()
        try:
            yield
        finally:
            self.asks_for_more()
            self._auto_commit = setting

    def attempted(self, place: Place, offset: int, assignment: Collection[Place]) -> Target:
        """Check the record of a handler. The position stays at it, and is returned."""
        reading = self._of(place)
        before = reading.position
        self.returned({place: [offset]}, assignment)
        reading.position = before if before.low == before.high == offset else Target.at(offset)
        self.all_processed()
        self._allow_positions()
        return reading.position

    def finished(self, place: Place, position: Target) -> None:
        """Pass the record at this position, unless a seek or a rebalance has replaced it."""
        reading = self._of(place)
        if reading.position is position:
            reading.position = reading.processed = Target.at(position.low + 1)
            self.ledger.allow(place, reading.position, reading.seek)

    # Commits

    @contextmanager
    def committing(self, offsets: Mapping[Place, int] | None = None) -> Generator[None]:
        """Record a call of ``commit``. It takes effect at any moment before it returns, while other
        tasks may read and seek. Without offsets, it declares the delivered records processed."""
        declares = offsets is None and not self.is_ending
        declared = [(one, one.position) for one in self._readings.values() if declares]
        self._commit_calls.append(offsets)
        self._allow_pending_commits()
        try:
            yield
        finally:
            self._commit_calls.remove(offsets)
        for reading, position in declared:
            if reading.position is position:
                reading.processed = position

    def _allow_pending_commits(self) -> None:
        for offsets in self._commit_calls:
            if offsets is None and self.is_ending:
                self._allow_processed()
            elif offsets is None:
                self._allow_positions()
            for place, offset in (offsets or {}).items():
                self._allow_offset(place, offset)

    def _allow_positions(self) -> None:
        for place, reading in self._readings.items():
            self.ledger.allow(place, reading.position, reading.seek)

    def _allow_processed(self) -> None:
        for place, reading in self._readings.items():
            for target in filter(None, (reading.processed, reading.asked_at)):
                self.ledger.allow(place, target, reading.seek)

    def _allow_offset(self, place: Place, offset: int) -> None:
        reading = self._of(place)
        self.ledger.allow(place, Target.at(offset), reading.seek)
        if offset > reading.position.low:
            # It declares all delivered records processed. After a seek, they lower it again.
            self.ledger.allow(place, reading.position, reading.seek)
            reading.committed_ahead = max(reading.committed_ahead, offset)
            self._waive_due(reading)

    def expect_positions(self, places: Iterable[Place], reason: str) -> list[DueCommit]:
        """Begin to wait for the result of ``commit()``."""
        return self._expect(places, reason, processed=self.is_ending)

    def expect_processed(self, places: Iterable[Place], reason: str) -> list[DueCommit]:
        """Begin to wait for an automatic commit, if one must succeed now."""
        is_due = self._auto_commit and self.ledger.is_calm
        return self._expect(places, reason, processed=True) if is_due else []

    def _expect(self, places: Iterable[Place], reason: str, *, processed: bool) -> list[DueCommit]:
        found: list[DueCommit] = []
        if not self.is_member and self.ledger.now_s() < self.ledger.reserved_until_s:
            return found
        for place in sorted(places):
            reading = self._of(place)
            low = reading.processed if processed else reading.position
            if reading.is_assigned and low.is_resolved:
                target = Target(low.low, max(reading.position.high, reading.committed_ahead))
                due = self.ledger.expect(place, target, f"{self.name} {reason}")
                reading.due = [*(one for one in reading.due if not one.is_met), due]
                found.append(due)
        return found
