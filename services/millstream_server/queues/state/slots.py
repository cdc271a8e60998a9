"""The parts in which a partition's state is stored, so that a change rewrites only a few."""

from collections.abc import Iterator
from heapq import heappop, heappush
from typing import NamedTuple

from millstream_protocol.v1 import queue_record_pb2 as pb


class Part(NamedTuple):
    """One stored part of a partition's state. A value of None deletes it."""

    kind: "pb.QueueRecordKind.ValueType"
    slot: int
    value: bytes | None


class Slots[T]:
    """Numbers the parts of one kind, and remembers which have changed. Numbers are used again,
    because every deleted key leaves a tombstone that each replay must read."""

    def __init__(self, items: dict[int, T] | None = None) -> None:
        self.items = items or {}
        self._end = max(self.items, default=-1) + 1
        self._free = [slot for slot in range(self._end) if slot not in self.items]
        self._changed: set[int] = set()
        self._refreshed: set[int] = set()

    @property
    def changed_count(self) -> int:
        """The number of slots that ``take_changes`` would return."""
        return len(self._changed)

    def add(self, item: T) -> int:
        """Store an item in the lowest free slot, and return that slot."""
        if self._free:
            slot = heappop(self._free)
        else:
            slot = self._end
            self._end += 1
        self.items[slot] = item
        self._changed.add(slot)
        return slot

    def remove(self, slot: int) -> None:
        """Free a slot."""
        del self.items[slot]
        heappush(self._free, slot)
        self._changed.add(slot)

    def touch(self, slot: int) -> None:
        """Note that the item in a slot must be stored again."""
        self._changed.add(slot)

    def refresh(self, slot: int) -> None:
        """Like ``touch``, for a change that need not be stored together with any other."""
        self._refreshed.add(slot)

    def take_refreshed(self) -> list[tuple[int, T | None]]:
        """Return the refreshed slots with their items. Call ``take_changes`` first."""
        refreshed, self._refreshed = self._refreshed, set()
        return [(slot, self.items[slot]) for slot in sorted(refreshed)]

    def take_changes(self) -> Iterator[tuple[int, T | None]]:
        """Return the slots that have changed since the last call, with their items."""
        changed, self._changed = self._changed, set()
        self._refreshed -= changed
        return ((slot, self.items.get(slot)) for slot in sorted(changed))
