"""What a session pushes of each partition, and on which lane. Everything runs on the event loop."""

from collections.abc import Callable
from typing import Protocol

from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replicas.pending_progress import PendingProgress
from millstream_server.broker.replicas.push_queue import PushedPartition, PushQueue
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.runs import Run, from_within, measure
from millstream_server.broker.replication.added_copies import AddedCopies
from millstream_server.broker.replication.leader_wire import progress_entry, push_entry
from millstream_server.broker.replication.transfers import (
    BeginElsewhere,
    Lane,
    LaneBounds,
    Transfer,
)
from millstream_server.storage.log.log import Log

# Longest wait of a copy that is held back: the limit may be raised meanwhile.
_HELD_MS_MAX = 500
# Of one message, beside its records.
_HEADER_BYTES_MAX = 1024 * 1024
Entries = list[tuple[bytes, ...]]


class CopySession(Protocol):
    """The session, as one of its copies sees it."""

    follower_id: int

    def moved(self, copy: "FollowerCopy") -> None:
        """Written end, high watermark, log start or leadership changed."""

    def fail(self, copy: "FollowerCopy", error: ServiceError) -> None:
        """The partition cannot be pushed from here any more."""


class FollowerCopy(PushedPartition):
    """The transfer of one partition in one session, bound to both."""

    __slots__ = ("begun_at", "is_new", "session", "transfer")

    def __init__(
        self, session: CopySession, replica: Replica, position: pb.FollowerPosition
    ) -> None:
        super().__init__((position.topic_id, position.partition), replica)
        self.session = session
        self.begun_at = position.begin.partition_epoch
        # A log that was made or restarted has no epoch, and may lack the producers.
        self.is_new = not position.begin.HasField("last_epoch")
        self.transfer = Transfer(
            position.begin.round,
            position.leader_epoch,
            position.end_offset,
            position.synced_end_offset,
        )

    @property
    def has_records(self) -> bool:
        """See ``PushedPartition``."""
        return self.transfer.next_offset < self.replica.state.written_end_offset

    @property
    def read_offset(self) -> int:
        """See ``PushedPartition``: not below the start of the log, which may lie within the batch
        that the follower needs."""
        return max(self.transfer.next_offset, self.replica.start_offset)

    def read(self, offset: int, bytes_max: int) -> Run:
        """See ``PushedPartition``."""
        replica, next_offset = self.replica, self.transfer.next_offset
        end_offset = replica.state.written_end_offset
        data = replica.log.read(offset, bytes_max, end_offset, verified=not self.trusted)
        run = measure(data, offset)
        if run.first_offset < next_offset:
            run = from_within(run, next_offset)
        if run.first_offset != next_offset:
            raise BeginElsewhere(next_offset, run.first_offset)
        return run

    def advance(self, run: Run) -> tuple[bytes, ...]:
        """The run is sent: move on; returns its entry."""
        replica, transfer = self.replica, self.transfer
        before = transfer.next_offset - 1
        known = before >= replica.start_offset
        previous_epoch = replica.log.epochs.epoch_of(before) if known else None
        # What was deleted before the first records says nothing of its producers any more.
        producers = b"" if known else self._producers()
        progress = self.tell_progress()
        entry = push_entry(self.key, transfer, previous_epoch, run.data, *progress, producers)
        transfer.pushed(run.next_offset)
        self.is_new = False
        return entry

    def progress(self) -> tuple[bytes, ...]:
        """An entry with high watermark and log start alone."""
        deleted = 0 < self.transfer.next_offset <= self.replica.start_offset
        producers = self._producers() if deleted else b""
        return progress_entry(self.key, self.transfer, *self.tell_progress(), producers)

    def _producers(self) -> bytes:
        return self.replica.log.producers_before(self.transfer.next_offset) if self.is_new else b""

    def moved(self) -> None:
        """See ``FollowerListener``."""
        self.session.moved(self)

    def lost(self, error: ServiceError) -> None:
        """See ``FollowerListener``."""
        self.session.fail(self, error)


class LaneQueue(PushQueue[FollowerCopy]):
    """What is pushed on one lane: copies that are as far behind as it is for, and added replicas
    no faster than an operator allows."""

    def __init__(
        self,
        lane: Lane,
        replicas: Replicas,
        added_copies: AddedCopies,
        change_lane: Callable[[FollowerCopy], None],
    ) -> None:
        """``change_lane`` queues a copy on the lane that it chose."""
        context = replicas.context
        message_bytes = context.config.replication_message_bytes
        super().__init__(context, replicas.reader, message_bytes, throttled=False)
        self._lane = lane
        self._change_lane = change_lane
        self._added_copies = added_copies
        from_bytes = context.config.catch_up_from_bytes
        self._bounds = LaneBounds(from_bytes, from_bytes // 4)

    def read_size(self, one: FollowerCopy, space: int) -> int:
        """See ``PushQueue``; 0 as well if the copy belongs on the other lane."""
        chosen = one.transfer.choose_lane(
            bytes_behind(one.replica.log, one.read_offset), self._bounds
        )
        if chosen is not self._lane:
            if chosen is not None:  # else the follower's next report offers it again
                self._change_lane(one)
            return 0
        size = super().read_size(one, space)
        limit = self._limit(one)
        if not size or not limit:
            return size
        wait_ms = self._added_copies.wait_ms(limit, self._context.clock.monotonic_ms())
        if wait_ms:
            self.hold(one, min(wait_ms, _HELD_MS_MAX) / 1000)
            return 0
        return min(size, max(1, limit // 4))

    def count(self, copy: FollowerCopy, run: Run) -> None:
        """A run is pushed: it counts against the limit, if the copy has one."""
        if self._limit(copy):
            self._added_copies.pushed(len(run.data))

    def _limit(self, copy: FollowerCopy) -> int:
        image, follower_id = self._context.cluster.image, copy.session.follower_id
        return self._added_copies.limit(image, copy.key, follower_id, self._lane)


class SessionPushes:
    """The pushing of one session."""

    def __init__(self, replicas: Replicas, added_copies: AddedCopies) -> None:
        self._context = context = replicas.context
        self._lanes = {lane: LaneQueue(lane, replicas, added_copies, self.offer) for lane in Lane}
        # Set when ``add_entries`` may have something for the lane.
        self.wake = {lane: queue.wake for lane, queue in self._lanes.items()}
        # Copies whose follower does not know the high watermark or the log start.
        self._progress: PendingProgress[FollowerCopy] = PendingProgress(
            context.call_later, self.wake[Lane.TAIL].set
        )

    def grant(self, lane: Lane, size: int) -> None:
        """The follower takes so many bytes more."""
        self._lanes[lane].grant(size)

    def moved(self, copy: FollowerCopy) -> None:
        """There may be something to push of a copy."""
        self.offer(copy)
        if copy.progress_unknown:
            self._progress.note(copy, self._context.config.watermark_push_ms / 1000)

    def offer(self, copy: FollowerCopy) -> None:
        """There may be records to push of a copy."""
        self._lanes[copy.transfer.lane].offer(copy)

    def remove(self, copy: FollowerCopy) -> None:
        """Stop pushing a copy."""
        self._lanes[copy.transfer.lane].remove(copy)
        self._progress.sent(copy)

    def close(self) -> None:
        """Stop the timers, let the streams look up."""
        self._progress.close()
        for queue in self._lanes.values():
            queue.close()
            queue.wake.set()

    def add_entries(self, lane: Lane, entries: Entries) -> None:
        """Add to a message of a lane what is to be pushed now."""
        queue = self._lanes[lane]
        header_bytes = 0
        for copy, run in queue.take():
            entries.append(copy.advance(run))
            queue.count(copy, run)
            self._progress.sent(copy)
            self._context.counters.replication_bytes_out += len(run.data)
            header_bytes += len(entries[-1][2])
            if header_bytes > _HEADER_BYTES_MAX:  # snapshots of producers
                self.offer(copy)
                break
        if lane is Lane.TAIL and self._progress.due:
            for copy in self._progress.take():
                if header_bytes > _HEADER_BYTES_MAX:
                    self._progress.note(copy, 0)
                    continue
                entries.append(copy.progress())
                header_bytes += len(entries[-1][2])


def bytes_behind(log: Log, offset: int) -> int:
    """About how many bytes of a log come after an offset; exact near the end of the log."""
    active = log.files.segments.active
    if active.knows_position(offset):
        return active.size - active.position_of(offset)
    records = max(1, log.written_end_offset - log.start_offset)
    return (log.written_end_offset - offset) * log.size_bytes // records
