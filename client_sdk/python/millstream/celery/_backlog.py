"""The unread messages of a mailbox, and the limit on their memory. No I/O.

A message that does not fit is *spilled*: only its offset stays in memory, and the record is read
from its topic again when the application asks for it.
"""

from array import array
from collections import deque
from collections.abc import Iterable, Sequence

from millstream._fetch.records import ConsumerRecord

#: The limit for the records in all mailboxes of a process.
RECORD_BYTES_MAX = 16 * 1024 * 1024
#: The limit for their spilled messages, which take 8 bytes each.
OFFSETS_MAX = 1_000_000
# The Python objects of a record.
_OVERHEAD_BYTES = 400


def size_of(record: ConsumerRecord) -> int:
    """Return the approximate memory of a record."""
    size = _OVERHEAD_BYTES + len(record.key or b"") + len(record.value or b"")
    for _, value in record.headers:
        size += len(value or b"")
    return size


class Backlog:
    """The oldest messages are those that were read again, then the spilled ones, then the rest."""

    def __init__(self) -> None:
        self._restored: deque[ConsumerRecord] = deque()
        # By topic. No array is empty.
        self._spilled: dict[str, array[int]] = {}
        self._recent: deque[ConsumerRecord] = deque()
        self.record_bytes = 0

    def __len__(self) -> int:
        return len(self._restored) + self.spilled_count + len(self._recent)

    @property
    def spilled_count(self) -> int:
        """The number of messages of which only the offset is known."""
        return sum(map(len, self._spilled.values()))

    @property
    def missing_topic(self) -> str | None:
        """The topic from which the next message must be read again, if it is spilled."""
        return None if self._restored else next(iter(self._spilled), None)

    def append(self, record: ConsumerRecord) -> None:
        """Add the newest message."""
        self._recent.append(record)
        self.record_bytes += size_of(record)

    def pop(self) -> ConsumerRecord | None:
        """Remove and return the oldest message. None: there is none, or it is spilled."""
        records = self._restored if self._restored or self._spilled else self._recent
        if not records:
            return None
        record = records.popleft()
        self.record_bytes -= size_of(record)
        return record

    def clear(self) -> None:
        """Drop all messages."""
        self.spill()
        self._spilled.clear()

    def spill(self) -> None:
        """Replace all records with their offsets."""
        if self._restored:
            topic = self._restored[0].topic  # They were read together.
            oldest = array("q", (record.offset for record in self._restored))
            self._spilled[topic] = oldest + self._spilled.get(topic, array("q"))
        for record in self._recent:
            self._spilled.setdefault(record.topic, array("q")).append(record.offset)
        self._restored.clear()
        self._recent.clear()
        self.record_bytes = 0

    def next_offsets(self, topic: str, count_max: int) -> list[int]:
        """Return the oldest spilled offsets, as far as they ascend. A requeued message does not."""
        offsets: list[int] = []
        for offset in self._spilled.get(topic, ()):
            if len(offsets) >= count_max or (offsets and offset <= offsets[-1]):
                break
            offsets.append(offset)
        return offsets

    def restore(self, topic: str, offsets: list[int], records: Sequence[ConsumerRecord]) -> bool:
        """Replace the oldest spilled offsets with those of their records that still exist.

        Returns False, and changes nothing, if they are no longer the oldest.
        """
        if not offsets or self.next_offsets(topic, len(offsets)) != offsets:
            return False
        self._keep(topic, self._spilled[topic][len(offsets) :])
        self._restored.extend(records)
        self.record_bytes += sum(map(size_of, records))
        return True

    def drop_before(self, topic: str, start_offset: int) -> int:
        """Drop the spilled messages that retention has deleted, and return their number."""
        offsets = self._spilled.get(topic)
        if offsets is None or offsets[0] >= start_offset:
            return 0
        kept = array("q", (offset for offset in offsets if offset >= start_offset))
        self._keep(topic, kept)
        return len(offsets) - len(kept)

    def drop_oldest(self) -> None:
        """Drop the oldest tenth of the spilled messages."""
        for topic, offsets in list(self._spilled.items()):
            self._keep(topic, offsets[len(offsets) // 10 + 1 :])

    def _keep(self, topic: str, offsets: "array[int]") -> None:
        if offsets:
            self._spilled[topic] = offsets
        else:
            del self._spilled[topic]


def spill_excess(unused: Iterable[Backlog], consumed: Iterable[Backlog]) -> int:
    """Spill until half of the limit is free, and return the bytes that remain in memory.

    Backlogs without a consumer go first, and among them the largest.
    """
    backlogs = [
        backlog
        for group in (unused, consumed)
        for backlog in sorted(group, key=lambda one: one.record_bytes, reverse=True)
    ]
    total = sum(backlog.record_bytes for backlog in backlogs)
    for backlog in backlogs:
        if total <= RECORD_BYTES_MAX // 2:
            break
        total -= backlog.record_bytes
        backlog.spill()
    return total


def drop_excess(backlogs: Sequence[Backlog]) -> list[Backlog]:
    """Keep the spilled messages within their limit. Returns the backlogs that have lost some."""
    total = sum(backlog.spilled_count for backlog in backlogs)
    shortened = []
    while total > OFFSETS_MAX:
        longest = max(backlogs, key=lambda one: one.spilled_count)
        total -= longest.spilled_count
        longest.drop_oldest()
        total += longest.spilled_count
        shortened.append(longest)
    return shortened
