"""The index of a log's aborted transactions, which read_committed readers and compaction use."""

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple


class AbortedTransaction(NamedTuple):
    """The producer's transactional batches from ``first_offset`` to its marker are aborted."""

    producer_id: int
    first_offset: int
    marker_offset: int


class AbortedIndex:
    """Aborted transactions in the order of their markers, with 32 bytes of memory for each.

    One thread at a time may add entries, while any thread reads. Entries are never removed from an
    index. ``part`` returns a new index instead.
    """

    def __init__(self, entries: Iterable[AbortedTransaction] = ()) -> None:
        self._producer_ids = array("Q")
        self._firsts = array("Q")
        # The lowest first offset of this entry and all later ones. It never decreases, so a binary
        # search finds the last entry that begins below an offset.
        self._floors = array("Q")
        self._markers = array("Q")
        for entry in entries:
            self.add(entry)

    def __len__(self) -> int:
        return len(self._markers)

    def __iter__(self) -> Iterator[AbortedTransaction]:
        return map(AbortedTransaction, self._producer_ids, self._firsts, self._markers)

    def add(self, entry: AbortedTransaction) -> None:
        """Add a transaction whose marker follows those of all other entries."""
        floors, first = self._floors, entry.first_offset
        # In ascending order, so that the column is sorted whenever another thread reads it.
        for position in range(bisect_left(floors, first), len(floors)):
            floors[position] = first
        floors.append(first)
        self._producer_ids.append(entry.producer_id)
        self._firsts.append(first)
        self._markers.append(entry.marker_offset)  # This makes the entry visible.

    def between(self, start_offset: int, end_offset: int) -> Sequence[AbortedTransaction]:
        """Return the transactions that begin below ``end_offset`` and have their marker at or above
        ``start_offset``, in the order of their markers."""
        count = len(self._markers)
        if not count:
            return ()
        low = bisect_left(self._markers, start_offset, 0, count)
        high = bisect_left(self._floors, end_offset, low, count)
        return [
            AbortedTransaction(self._producer_ids[at], self._firsts[at], self._markers[at])
            for at in range(low, high)
            if self._firsts[at] < end_offset
        ]

    def has_marker_below(self, offset: int) -> bool:
        """Return True if the marker of any entry is below an offset."""
        return bool(self._markers) and self._markers[0] < offset

    def including(self, entries: Iterable[AbortedTransaction]) -> "AbortedIndex":
        """Return a copy with further entries. For the same marker, the earlier start counts."""
        by_marker = {
            entry.marker_offset: entry for entry in sorted((*self, *entries), reverse=True)
        }
        return AbortedIndex(by_marker[offset] for offset in sorted(by_marker))

    def part(self, start_offset: int = 0, end_offset: int | None = None) -> "AbortedIndex":
        """Return a copy with the entries whose marker is in a range of offsets."""
        markers = self._markers
        high = len(markers) if end_offset is None else bisect_left(markers, end_offset)
        kept = slice(bisect_left(markers, start_offset), high)
        part = AbortedIndex()
        part._producer_ids, part._firsts = self._producer_ids[kept], self._firsts[kept]
        part._floors, part._markers = self._floors[kept], markers[kept]
        return part
