"""Selects the records that a session pushes, and their lane. All code runs on the event loop."""

from collections.abc import Callable
from typing import Protocol

from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replicas.pending_progress import PendingProgress
from millstream_server.broker.replicas.push_queue import PushedPartition, PushQueue
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.runs import Run, from_within, measure
from millstream_server.broker.replication.leader_wire import progress_entry, push_entry
from millstream_server.broker.replication.reassignment_throttle import ReassignmentThrottle
from millstream_server.broker.replication.transfers import (
    BeginElsewhere,
    Lane,
    LaneBounds,
    Transfer,
)
from millstream_server.storage.log.log import Log

# A throttled transfer is checked again after this time, because the limit may have been raised.
_HELD_MS_MAX = 500
# The most bytes of entry headers in one message, excluding the records.
_HEADER_BYTES_MAX = 1024 * 1024
Entries = list[tuple[bytes, ...]]


class CursorSession(Protocol):
    """The part of the follower's session that a ``FollowerCursor`` uses."""

    follower_id: int

    def moved(self, cursor: "FollowerCursor") -> None:
        """Handle a change of the written end offset, high watermark, log start offset or leader."""

    def fail(self, cursor: "FollowerCursor", error: ServiceError) -> None:
        """Stop pushing a partition, and send the error to the follower."""


class FollowerCursor(PushedPartition):
    """Connects the transfer of one partition to the leader's replica and the follower's session."""

    __slots__ = ("begun_at", "is_new", "session", "transfer")

    def __init__(
        self, session: CursorSession, replica: Replica, position: pb.FollowerPosition
    ) -> None:
        super().__init__((position.topic_id, position.partition), replica)
        self.session = session
        self.begun_at = position.begin.partition_epoch
        # A newly created or restarted log has no leader epoch, and may lack the producer state.
        self.is_new = not position.begin.HasField("last_epoch")
        self.transfer = Transfer(
            position.begin.round,
            position.leader_epoch,
            position.end_offset,
            position.synced_end_offset,
        )

    @property
    def has_records(self) -> bool:
        """True if the leader has written records that it has not pushed to this follower."""
        return self.transfer.next_offset < self.replica.state.written_end_offset

    @property
    def read_offset(self) -> int:
        """The offset to read from. It is never below the log start offset, which may be inside the
        batch that the follower needs."""
        return max(self.transfer.next_offset, self.replica.start_offset)

    def read(self, offset: int, bytes_max: int) -> Run:
        """Read the next records for the follower. Raises BeginElsewhere if they do not start at the
        offset that the follower needs."""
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
        """Advance the transfer past a run that is being sent, and return the run's entry."""
        replica, transfer = self.replica, self.transfer
        before = transfer.next_offset - 1
        known = before >= replica.start_offset
        previous_epoch = replica.log.epochs.epoch_of(before) if known else None
        # The follower cannot rebuild producer state from deleted records, so send a snapshot.
        producers = b"" if known else self._producers()
        progress = self.tell_progress()
        entry = push_entry(self.key, transfer, previous_epoch, run.data, *progress, producers)
        transfer.pushed(run.next_offset)
        self.is_new = False
        return entry

    def progress(self) -> tuple[bytes, ...]:
        """Return an entry with the high watermark and the log start offset, but no records."""
        deleted = 0 < self.transfer.next_offset <= self.replica.start_offset
        producers = self._producers() if deleted else b""
        return progress_entry(self.key, self.transfer, *self.tell_progress(), producers)

    def _producers(self) -> bytes:
        return self.replica.log.producers_before(self.transfer.next_offset) if self.is_new else b""

    def moved(self) -> None:
        """Notify the session that the partition's offsets or its leader have changed."""
        self.session.moved(self)

    def lost(self, error: ServiceError) -> None:
        """Notify the session that the partition can no longer be pushed."""
        self.session.fail(self, error)


class LaneQueue(PushQueue[FollowerCursor]):
    """The transfers that are ready to push on one lane. It moves transfers to the lane that matches
    their lag, and applies the reassignment throttle."""

    def __init__(
        self,
        lane: Lane,
        replicas: Replicas,
        throttle: ReassignmentThrottle,
        change_lane: Callable[[FollowerCursor], None],
    ) -> None:
        """``change_lane`` queues a transfer on the lane that it has moved to."""
        context = replicas.context
        message_bytes = context.config.replication_message_bytes
        super().__init__(context, replicas.reader, message_bytes, throttled=False)
        self._lane = lane
        self._change_lane = change_lane
        self._throttle = throttle
        from_bytes = context.config.catch_up_from_bytes
        self._bounds = LaneBounds(from_bytes, from_bytes // 4)

    def read_size(self, one: FollowerCursor, space: int) -> int:
        """Return how many bytes to read. This is 0 if the transfer must wait, is throttled, or
        belongs on the other lane."""
        chosen = one.transfer.choose_lane(
            bytes_behind(one.replica.log, one.read_offset), self._bounds
        )
        if chosen is not self._lane:
            if chosen is not None:  # otherwise the follower's next report queues it again
                self._change_lane(one)
            return 0
        size = super().read_size(one, space)
        limit = self._limit(one)
        if not size or not limit:
            return size
        wait_ms = self._throttle.wait_ms(limit, self._context.clock.monotonic_ms())
        if wait_ms:
            self.hold(one, min(wait_ms, _HELD_MS_MAX) / 1000)
            return 0
        return min(size, max(1, limit // 4))

    def count(self, cursor: FollowerCursor, run: Run) -> None:
        """Count a pushed run against the reassignment throttle, if that applies to the replica."""
        if self._limit(cursor):
            self._throttle.pushed(len(run.data))

    def _limit(self, cursor: FollowerCursor) -> int:
        image, follower_id = self._context.cluster.image, cursor.session.follower_id
        return self._throttle.limit(image, cursor.key, follower_id, self._lane)


class SessionPushes:
    """Builds the pushes and high watermark updates for both lanes of one session."""

    def __init__(self, replicas: Replicas, throttle: ReassignmentThrottle) -> None:
        self._context = context = replicas.context
        self._lanes = {lane: LaneQueue(lane, replicas, throttle, self.offer) for lane in Lane}
        # Set when ``add_entries`` may have something for the lane.
        self.wake = {lane: queue.wake for lane, queue in self._lanes.items()}
        # Transfers whose follower lacks the current high watermark or log start offset.
        self._progress: PendingProgress[FollowerCursor] = PendingProgress(
            context.call_later, self.wake[Lane.TAIL].set
        )

    def grant(self, lane: Lane, size: int) -> None:
        """Add ``size`` bytes of credit to a lane."""
        self._lanes[lane].grant(size)

    def moved(self, cursor: FollowerCursor) -> None:
        """Queue a transfer that may have new records, a new high watermark or a new log start."""
        self.offer(cursor)
        if cursor.progress_unknown:
            self._progress.note(cursor, self._context.config.watermark_push_ms / 1000)

    def offer(self, cursor: FollowerCursor) -> None:
        """Queue a transfer that may have records to push."""
        self._lanes[cursor.transfer.lane].offer(cursor)

    def remove(self, cursor: FollowerCursor) -> None:
        """Stop pushing a partition."""
        self._lanes[cursor.transfer.lane].remove(cursor)
        self._progress.sent(cursor)

    def close(self) -> None:
        """Stop the timers, and wake the streams so that they see that the session has ended."""
        self._progress.close()
        for queue in self._lanes.values():
            queue.close()
            queue.wake.set()

    def add_entries(self, lane: Lane, entries: Entries) -> None:
        """Add the entries that are ready on a lane to the next message."""
        queue = self._lanes[lane]
        header_bytes = 0
        for cursor, run in queue.take():
            entries.append(cursor.advance(run))
            queue.count(cursor, run)
            self._progress.sent(cursor)
            self._context.counters.replication_bytes_out += len(run.data)
            header_bytes += len(entries[-1][2])
            if header_bytes > _HEADER_BYTES_MAX:  # producer snapshots can make the headers large
                self.offer(cursor)
                break
        if lane is Lane.TAIL and self._progress.due:
            for cursor in self._progress.take():
                if header_bytes > _HEADER_BYTES_MAX:
                    self._progress.note(cursor, 0)
                    continue
                entries.append(cursor.progress())
                header_bytes += len(entries[-1][2])


def bytes_behind(log: Log, offset: int) -> int:
    """Estimate the bytes in a log after an offset. The result is exact near the end of the log."""
    active = log.files.segments.active
    if active.knows_position(offset):
        return active.size - active.position_of(offset)
    records = max(1, log.written_end_offset - log.start_offset)
    return (log.written_end_offset - offset) * log.size_bytes // records
