"""The records of one partition that have been read from its leader, but not yet delivered."""

from bisect import bisect_left, bisect_right
from itertools import groupby
from typing import NamedTuple

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_protocol.v1 import queue_log_service_pb2 as log_pb
from millstream_server.queues.state.partition import Lock, SharePartition
from millstream_server.queues.state.settings import QueueSettings
from millstream_server.queues.state.suspects import SuspectQuota

#: Records are read ahead, and are kept, for this long after a member has asked for them.
READ_AHEAD_MS = 5_000


class Order(NamedTuple):
    """The limits for one delivery to a member."""

    member_id: str
    lock_id: int
    records_max: int
    bytes_max: int
    suspects: SuspectQuota
    # How many more records may be added if that completes a batch.
    extra_max: int = 0
    # False if the response already has records of another partition.
    is_first: bool = True

    def fits(self, size: int, record_size: int) -> bool:
        """Return True if a record may follow records of this size. The first always may."""
        return size + record_size <= self.bytes_max or (self.is_first and not size)


class Taken(NamedTuple):
    """Records that have just been locked."""

    lock: Lock
    # The records, grouped by their delivery counts.
    runs: list[tuple[int, list[broker_pb.SubscribedRecord]]]
    size: int


class Stock:
    """Holds records until members take them. It is not stored, and may be cleared at any time."""

    def __init__(self, state: SharePartition) -> None:
        self.state = state
        #: The end of the partition's readable records, as far as it is known.
        self.end_offset = 0
        #: While the ready records are being read, new records wait so that they do not overtake.
        self.awaits_ready = False
        self.clear()

    def clear(self) -> None:
        """Drop all records."""
        self._scan = log_pb.ScanQueueResponse()
        self._offsets: list[int] = []
        # The number of the scan's records and of its delayed records that have been passed.
        self._taken = self._delayed_taken = 0
        self._ready: dict[int, broker_pb.SubscribedRecord] = {}

    @property
    def has_new(self) -> bool:
        """True if some records of the last scan remain."""
        return self._taken < len(self._offsets)

    @property
    def is_empty(self) -> bool:
        """True if no record could be delivered now."""
        return not (self._ready or self.has_new)

    @property
    def awaits_records(self) -> bool:
        """True if the next records to deliver are known to exist, but have not been read yet."""
        is_behind = self.end_offset > self.state.position.next_offset
        return self.awaits_ready or (is_behind and not self.has_new)

    @property
    def backlog(self) -> int:
        """The estimated number of records that wait for a member."""
        return max(0, self.end_offset - self.state.position.next_offset) + len(self.state.ready)

    def add_new(self, scan: log_pb.ScanQueueResponse) -> None:
        """Add the result of a scan that began at the position's ``next_offset``."""
        self._scan, self._offsets = scan, list(scan.offsets)
        self._taken = self._delayed_taken = 0
        self._advance()

    def ready_to_read(self, count_max: int) -> list[int]:
        """Return the offsets of the ready records that should be read next. Suspects leave slowly,
        so they are read separately and do not count as a supply."""
        ready, suspects = self.state.ready, self.state.suspects
        self._ready = {offset: record for offset, record in self._ready.items() if offset in ready}
        wanted: list[int] = []
        for kind in (ready.keys() - suspects, ready.keys() & suspects):
            if not wanted and kind.isdisjoint(self._ready):
                wanted = sorted(kind)[:count_max]
        return wanted

    def add_ready(self, found: log_pb.LookUpRecordsResponse) -> None:
        """Add the records for ready offsets."""
        self._ready.update((record.offset, record) for record in found.records)

    def take(self, order: Order, settings: QueueSettings, now_ms: int) -> Taken | None:
        """Lock records for a member: first the ready ones, and then new ones."""
        state = self.state
        free = state.lock_usage(order.member_id).free(settings)
        count_max = min(order.records_max, free)
        ready, size = self._choose_ready(order, count_max)
        first = self._taken
        if self._may_take_new(settings):
            end = min(first + count_max - len(ready), len(self._offsets))
            if order.extra_max and end > first:
                extra_max = min(order.extra_max, free - count_max)
                end = self._end_of_batch(end, extra_max)
            for record_size in self._scan.sizes[first : max(first, end)]:
                if not order.fits(size, record_size):
                    break
                size += record_size
                self._taken += 1
        new = self._offsets[first : self._taken]
        if not (ready or new):
            return None
        self._advance()
        lock = state.lock(
            ready, new, order.member_id, order.lock_id, settings.lock_duration_ms, now_ms
        )
        runs = [
            (count, [self._ready.pop(offset) for offset in offsets])
            for count, offsets in groupby(ready, lock.counts.__getitem__)
        ]
        if new:
            runs.append((1, self._scan.records[first : self._taken]))
        return Taken(lock, runs, size)

    def limit_for(self, member_id: str, settings: QueueSettings) -> str:
        """Describe the limit that has just kept a member from taking records, if there is one."""
        usage = self.state.lock_usage(member_id)
        if not usage.free(settings):
            return usage.explain(settings)
        if not self.state.suspects.isdisjoint(self._ready):
            return (
                "some records may have killed their workers, so each worker gets only a few of "
                "them until those have finished"
            )
        return ""

    def _end_of_batch(self, end: int, extra_max: int) -> int:
        """Move an index of the scan's records to the end of its batch, unless that is too far."""
        batch_ends = self._scan.batch_ends
        batch = bisect_right(batch_ends, self._offsets[end - 1])
        whole = bisect_left(self._offsets, batch_ends[batch]) if batch < len(batch_ends) else end
        return whole if whole - end <= extra_max else end

    def _choose_ready(self, order: Order, count_max: int) -> tuple[list[int], int]:
        chosen: list[int] = []
        size = 0
        ready, suspects = self.state.ready, self.state.suspects
        for offset in sorted(self._ready.keys() & ready.keys()):
            record_size = self._ready[offset].ByteSize()
            if len(chosen) >= count_max or not order.fits(size, record_size):
                break
            if offset in suspects and not order.suspects.claim(ready[offset] + 1):
                continue
            chosen.append(offset)
            size += record_size
        return chosen, size

    def _may_take_new(self, settings: QueueSettings) -> bool:
        """Return False if ready records should go first, or if too many of them are waiting."""
        return not self.awaits_ready and len(self.state.ready) < settings.locks_max

    def _advance(self) -> None:
        """Move the position to the first record of the scan that has not been taken."""
        scan, first = self._scan, self._delayed_taken
        next_offset = self._offsets[self._taken] if self.has_new else scan.next_offset
        end = self._delayed_taken = bisect_left(scan.delayed_offsets, next_offset, first)
        delayed = zip(scan.delayed_offsets[first:end], scan.due_ms[first:end], strict=True)
        self.state.advance(next_offset, scan.leader_epoch, delayed)
