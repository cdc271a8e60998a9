"""The delayed records of one partition, as an index of offsets by due time.

The records themselves wait in their log. New entries are *loose* until there are enough to fill a
*page*. A page is sorted and never changes, and its entries leave in order, so only their number is
stored again. An entry thus takes about 20 bytes of memory, and is written only a few times.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from heapq import heapify, heappop, heappush
from itertools import islice

from millstream_metadata.clock.timeline import Timeline
from millstream_protocol.v1 import queue_record_pb2 as pb
from millstream_server.queues.state.provisional import ProvisionalDelay
from millstream_server.queues.state.slots import Part, Slots

# The due time as in ``Timeline.continuous_ms``, the offset, and the number of deliveries so far.
Entry = tuple[int, int, int]

PAGE_ENTRIES = 256
# A page with fewer remaining entries is dissolved, so that a few long delays keep no page alive.
_REMAINING_MIN = PAGE_ENTRIES // 4


class _Page:
    __slots__ = ("_bounds", "counts", "due_ms", "offsets", "taken")

    def __init__(self, value: pb.DelayedRecordsValue, taken: int = 0) -> None:
        self.due_ms = array("q", value.due_ms)
        self.offsets = array("q", value.offsets)
        self.counts = array("H", value.delivery_counts)
        self.taken = taken
        self._bounds: tuple[int, int] | None = None

    def __len__(self) -> int:
        return len(self.offsets) - self.taken

    def entries(self, first: int) -> Iterator[Entry]:
        return islice(zip(self.due_ms, self.offsets, self.counts, strict=True), first, None)

    def take(self) -> tuple[int, int]:
        self.taken += 1
        self._bounds = None
        return self.offsets[self.taken - 1], self.counts[self.taken - 1]

    def bounds(self) -> tuple[int, int]:
        """Return the lowest and the highest remaining offset."""
        if self._bounds is None:
            remaining = self.offsets[self.taken :]
            self._bounds = min(remaining), max(remaining)
        return self._bounds


class DelayedRecords:
    """The offsets that wait for their due times."""

    def __init__(self, stored: Mapping[int, Mapping[int, bytes]], now_ms: int) -> None:
        """``stored`` has the partition's parts, by kind and slot. ``now_ms`` is monotonic."""
        self._provisional: dict[int, ProvisionalDelay] = {}
        progress = stored.get(pb.QUEUE_RECORD_KIND_PAGE_PROGRESS, {})
        self._pages = Slots(
            {
                slot: self._load(value, progress.get(slot, b""), now_ms)
                for slot, value in stored.get(pb.QUEUE_RECORD_KIND_PAGE, {}).items()
            }
        )
        loose = stored.get(pb.QUEUE_RECORD_KIND_LOOSE, {}).get(0, b"")
        # Both lists are heaps. The second has the next due time and the slot of each page.
        self._loose = sorted(self._load(loose, b"", now_ms).entries(0))
        self._next_pages = self._order_pages()
        self._loose_changed = False
        self._advanced: set[int] = set()
        self.count = len(self._loose) + sum(map(len, self._pages.items.values()))

    def among(self, offsets: set[int]) -> set[int]:
        """Return those offsets that are delayed."""
        found = offsets.intersection(entry[1] for entry in self._loose)
        first, last = min(offsets, default=0), max(offsets, default=-1)
        for page in self._pages.items.values():
            lowest, highest = page.bounds()
            if lowest <= last and first <= highest:
                found |= offsets.intersection(page.offsets[page.taken :])
        return found

    def lowest_offset(self) -> int | None:
        """Return the offset of the oldest delayed record."""
        offsets = [page.bounds()[0] for page in self._pages.items.values()]
        return min([*offsets, *(entry[1] for entry in self._loose)], default=None)

    def count_not_due(self, now_ms: int) -> int:
        """Return the number of records whose due times are still to come."""
        count = sum(due_ms > now_ms for due_ms, _, _ in self._loose)
        for page in self._pages.items.values():
            count += len(page.due_ms) - bisect_right(page.due_ms, now_ms, page.taken)
        return count

    def last_due(self) -> Entry | None:
        """Return the record that is due last."""
        pages = self._pages.items.values()
        ends = [(page.due_ms[-1], page.offsets[-1], page.counts[-1]) for page in pages]
        return max([*ends, *self._loose], default=None)

    def add(self, due_ms: int, offset: int, delivery_count: int) -> None:
        """Delay a record."""
        self.count += 1
        self._loosen([(due_ms, offset, delivery_count)])

    def take_due(self, now_ms: int, count_max: int) -> dict[int, int]:
        """Remove records that are due, the earliest first. Returns their delivery counts."""
        taken: dict[int, int] = {}
        while len(taken) < count_max and self.count:
            loose_ms = self._loose[0][0] if self._loose else now_ms + 1
            page_ms = self._next_pages[0][0] if self._next_pages else now_ms + 1
            if min(loose_ms, page_ms) > now_ms:
                break
            if loose_ms <= page_ms:
                _, offset, delivery_count = heappop(self._loose)
                self._loose_changed = True
            else:
                offset, delivery_count = self._take_from_page()
            taken[offset] = delivery_count
            self.count -= 1
        return taken

    def add_retry(
        self, delay_ms: int, offset: int, delivery_count: int, timeline: Timeline, now_ms: int
    ) -> None:
        """Delay a record for a duration that begins now."""
        if timeline.is_provisional:
            self._provisional[offset] = ProvisionalDelay.starting(delay_ms, timeline, now_ms)
        self.add(timeline.continuous_ms + delay_ms, offset, delivery_count)

    def without_early(self, due: dict[int, int], timeline: Timeline, now_ms: int) -> dict[int, int]:
        """Delay the results of ``take_due`` again that may be early, and return the others."""
        released = {}
        for offset, delivery_count in due.items():
            delay = self._provisional.pop(offset, None)
            if delay is not None and (remaining_ms := delay.remaining_ms(timeline, now_ms)) > 0:
                self.add_retry(remaining_ms, offset, delivery_count, timeline, now_ms)
            else:
                released[offset] = delivery_count
        return released

    def keep_only(self, offsets: range) -> int:
        """Remove all other offsets, and return their number."""
        self._provisional = {
            offset: delay for offset, delay in self._provisional.items() if offset in offsets
        }
        entries, self._loose = self._loose, []
        count = self.count
        self.count -= len(entries)
        for slot, page in list(self._pages.items.items()):
            lowest, highest = page.bounds()
            if lowest not in offsets or highest not in offsets:
                self._pages.remove(slot)
                self.count -= len(page)
                entries += (entry for entry in page.entries(page.taken) if entry[1] in offsets)
        self._next_pages = self._order_pages()
        kept = [entry for entry in entries if entry[1] in offsets]
        self._loosen(kept)
        self.count += len(kept)
        return count - self.count

    def take_changes(self) -> Iterator[Part]:
        """Yield the parts that have changed since the last call."""
        if self._loose_changed:
            self._loose_changed = False
            value = self._serialize(self._loose) or None
            yield Part(pb.QUEUE_RECORD_KIND_LOOSE, 0, value)
        advanced, self._advanced = self._advanced, set()
        for slot, page in self._pages.take_changes():
            value = None if page is None else self._serialize(page.entries(0))
            yield Part(pb.QUEUE_RECORD_KIND_PAGE, slot, value)
            advanced.add(slot)
        for slot in sorted(advanced):
            page = self._pages.items.get(slot)
            progress = pb.PageProgressValue(taken=0 if page is None else page.taken)
            yield Part(
                pb.QUEUE_RECORD_KIND_PAGE_PROGRESS, slot, progress.SerializeToString() or None
            )

    def _load(self, data: bytes, progress: bytes, now_ms: int) -> _Page:
        value = pb.DelayedRecordsValue.FromString(data)
        page = _Page(value, pb.PageProgressValue.FromString(progress).taken)
        for offset in set(value.provisional).difference(page.offsets[: page.taken]):
            self._provisional[offset] = ProvisionalDelay.of(value.provisional[offset], now_ms)
        return page

    def _serialize(self, entries: Iterable[Entry]) -> bytes:
        value = _encode(entries)
        if self._provisional:
            for offset in self._provisional.keys() & value.offsets:
                value.provisional[offset].CopyFrom(self._provisional[offset].value())
        return value.SerializeToString(deterministic=True)

    def _take_from_page(self) -> tuple[int, int]:
        _, slot = heappop(self._next_pages)
        page = self._pages.items[slot]
        taken = page.take()
        if len(page) < _REMAINING_MIN:
            self._pages.remove(slot)
            self._loosen(page.entries(page.taken))
        else:
            self._advanced.add(slot)
            heappush(self._next_pages, (page.due_ms[page.taken], slot))
        return taken

    def _loosen(self, entries: Iterable[Entry]) -> None:
        self._loose_changed = True
        for entry in entries:
            heappush(self._loose, entry)
            if len(self._loose) == PAGE_ENTRIES:
                page = _Page(_encode(sorted(self._loose)))
                heappush(self._next_pages, (page.due_ms[0], self._pages.add(page)))
                self._loose = []

    def _order_pages(self) -> list[tuple[int, int]]:
        order = [(page.due_ms[page.taken], slot) for slot, page in self._pages.items.items()]
        heapify(order)
        return order


def _encode(entries: Iterable[Entry]) -> pb.DelayedRecordsValue:
    due_ms, offsets, counts = tuple(zip(*entries, strict=True)) or ((), (), ())
    return pb.DelayedRecordsValue(due_ms=due_ms, offsets=offsets, delivery_counts=counts)
