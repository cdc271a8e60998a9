"""Selects the records that a session pushes, and their lane. All code runs on the event loop."""

from collections.abc import Callable
from typing import Protocol

from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.pushing.pending_progress import PendingProgress
from millstream_server.broker.pushing.push_queue import PushedPartition, PushQueue
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.tiers import archived_end
from millstream_server.broker.replicas.unsealed import copyable_segment
from millstream_server.broker.replication.leader_wire import (
    progress_entry,
    push_entry,
    sealed_entry,
)
from millstream_server.broker.replication.reassignment_throttle import ReassignmentThrottle
from millstream_server.broker.replication.transfers import (
    BeginElsewhere,
    Lane,
    LaneBounds,
    Transfer,
)
from millstream_server.broker.resources.runs import from_within, read_run
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.run import BatchRun

# A throttled transfer is checked again after this time, because the limit may have been raised.
_HELD_MS_MAX = 500
# The most bytes of entry headers in one message, excluding the records.
_HEADER_BYTES_MAX = 1024 * 1024
_TAIL = Lane.TAIL
Entries = list[tuple[bytes, ...]]


class CursorSession(Protocol):
    """The part of the follower's session that a ``FollowerCursor`` uses."""

    follower_id: int

    def fail(self, cursor: "FollowerCursor", error: ServiceError) -> None:
        """Stop pushing a partition, and send the error to the follower."""

    def offer_segment(self, cursor: "FollowerCursor", entry: tuple[bytes, ...]) -> None:
        """Stop pushing a partition, and let the follower copy a sealed segment."""


class FollowerCursor(PushedPartition):
    """Connects the transfer of one partition to the leader's replica and the follower's session."""

    __slots__ = (
        "_copies_from",
        "_is_complete",
        "_pushes",
        "begun_at",
        "is_new",
        "session",
        "transfer",
        "unread",
    )

    def __init__(
        self,
        session: CursorSession,
        pushes: "SessionPushes",
        replica: Replica,
        position: pb.FollowerPosition,
        *,
        is_complete: bool,
    ) -> None:
        """``is_complete`` is true if the follower is known to have every committed record."""
        super().__init__((position.topic_id, position.partition), replica)
        self.session = session
        self._pushes = pushes
        self._is_complete = is_complete
        # True while no client reads the partition from the follower.
        self.unread = position.unread
        self.begun_at = position.begin.partition_epoch
        # A newly created or restarted log has no leader epoch, and may lack the producer state.
        self.is_new = not position.begin.HasField("last_epoch")
        copies = position.begin.HasField("copies_sealed_from")
        self._copies_from = position.begin.copies_sealed_from if copies else None
        self.transfer = Transfer(
            position.begin.round,
            position.leader_epoch,
            position.end_offset,
            position.synced_end_offset,
        )

    def _horizon(self) -> int:
        """Return the compaction horizon to send. A complete follower has missed no deletion, even
        if it ends below a horizon that was assumed for a corrupt checkpoint."""
        return 0 if self._is_complete else self.replica.log.cleaner.checkpoint.horizon

    @property
    def has_records(self) -> bool:
        """True if the leader has written records that it has not pushed to this follower."""
        return self.transfer.next_offset < self.replica.state.written_end_offset

    @property
    def read_offset(self) -> int:
        """The offset to read from. It is never below the local start offset, which may be inside
        the batch that the follower needs."""
        return max(self.transfer.next_offset, self.replica.log.local_start_offset)

    def read_newest(self, bytes_max: int) -> BatchRun | None:
        """Return all records that the peer lacks, if they are in memory and ready to be sent.
        A transfer on the catch-up lane must change lanes first."""
        transfer = self.transfer
        end_offset = self.replica.state.written_end_offset
        if transfer.lane is not _TAIL:
            return None
        run = self.replica.log.read_recent(transfer.next_offset, bytes_max, end_offset)
        return run if run is not None and run.next_offset == end_offset else None

    def read(self, offset: int, bytes_max: int) -> BatchRun:
        """Read the next records for the follower. Raises BeginElsewhere if they do not start at the
        offset that the follower needs."""
        replica = self.replica
        next_offset = self.transfer.next_offset
        end_offset = replica.state.written_end_offset
        run = read_run(replica.log, offset, bytes_max, end_offset, verified=not self.trusted)
        if run.first_offset < next_offset:
            run = from_within(run, next_offset)
        if run.first_offset != next_offset:
            raise BeginElsewhere(next_offset, run.first_offset)
        return run

    def advance(self, run: BatchRun) -> tuple[bytes, ...]:
        """Advance the transfer past a run that is being sent, and return the run's entry."""
        replica = self.replica
        transfer = self.transfer
        offset = transfer.next_offset
        log = replica.log
        previous_epoch = _epoch_before(log, offset)
        producers = self._producers() if self.is_new else b""
        progress = self.take_progress()
        is_behind = offset < replica.state.high_watermark
        archived = archived_end(self._pushes.context, replica) if is_behind else 0
        begins_segment = (
            offset <= log.segments.all[-1].base_offset
            and replica.settings.sealing
            and offset == log.segments.holding(offset).base_offset
        )
        entry = push_entry(
            self.key,
            transfer,
            previous_epoch,
            run.data,
            *progress,
            producers,
            archived,
            begins_segment=begins_segment,
            # Taken after the read, so it covers any compaction that has changed these records.
            compaction_horizon=self._horizon(),
        )
        transfer.pushed(run.next_offset)
        self.is_new = False
        return entry

    def stops_at_sealed_segment(self) -> bool:
        """Return True if the follower's next records are a sealed segment that it can copy. It is
        offered once the follower has written the earlier pushes, which the offer could overtake."""
        log = self.replica.log
        transfer = self.transfer
        offset = transfer.next_offset
        if self._copies_from is None or offset < max(self._copies_from, log.local_start_offset):
            return False
        segment = copyable_segment(log, offset)
        if segment is None or segment.base_offset != offset:
            return False
        if transfer.reported_end == offset:
            high_watermark, start_offset = self.take_progress()
            offer = pb.ReplicatedPartition(
                high_watermark=high_watermark,
                log_start_offset=start_offset,
                previous_epoch=_epoch_before(log, offset),
                producers=self._producers() if self.is_new else b"",
                archived_end_offset=archived_end(self._pushes.context, self.replica),
                sealed_end_offset=segment.name.end_offset,
                compaction_horizon=self._horizon(),
            )
            self.session.offer_segment(self, sealed_entry(self.key, transfer, offer))
        return True

    def progress(self) -> tuple[bytes, ...]:
        """Return an entry with the high watermark and the log start offset, but no records."""
        producers = self._producers() if self.is_new and self.transfer.next_offset else b""
        return progress_entry(
            self.key,
            self.transfer,
            *self.take_progress(),
            producers,
            compaction_horizon=self._horizon(),
        )

    def _producers(self) -> bytes:
        """Return a snapshot of the producer state if the earlier records are not on this disk, so
        that the follower cannot rebuild the state from them."""
        log = self.replica.log
        offset = self.transfer.next_offset
        return log.producers_before(offset) if offset <= log.local_start_offset else b""

    def moved(self) -> None:
        """Handle a change of the written end offset, high watermark, log start offset or leader."""
        if self.closed:
            return
        replica = self.replica
        transfer = self.transfer
        pushes = self._pushes
        state = replica.state
        if not state.leading or state.leader_epoch != transfer.leader_epoch:
            try:
                state.check_epoch(transfer.leader_epoch)
            except ServiceError as error:
                self.lost(error)
                return
        if transfer.next_offset < state.written_end_offset and not self.queued:
            queue = pushes.lanes[transfer.lane]
            queue.add(self)
            queue.wake()
        if self.sent_start != replica.log.start_offset:
            pushes.progress.note(self)
        elif self.sent_watermark != state.high_watermark:
            (pushes.unread_progress if self.unread else pushes.progress).note(self)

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

    def read_size(self, cursor: FollowerCursor, space: int) -> int:
        """Return how many bytes to read. This is 0 if the transfer must wait, is throttled, or
        belongs on the other lane."""
        if cursor.stops_at_sealed_segment():
            return 0
        chosen = cursor.transfer.choose_lane(
            bytes_behind(cursor.replica.log, cursor.read_offset), self._bounds
        )
        if chosen is not self._lane:
            if chosen is not None:  # otherwise the follower's next report queues it again
                self._change_lane(cursor)
            return 0
        size = super().read_size(cursor, space)
        limit = self._limit(cursor)
        if not size or not limit:
            return size
        wait_ms = self._throttle.wait_ms(limit, self._context.clock.monotonic_ms())
        if wait_ms:
            self.hold(cursor, min(wait_ms, _HELD_MS_MAX) / 1000)
            return 0
        return min(size, self._throttle.push_bytes(limit))

    def count(self, cursor: FollowerCursor, run: BatchRun) -> None:
        """Count a pushed run against the reassignment throttle, if that applies to the replica."""
        if self._limit(cursor):
            self._throttle.pushed(len(run.data))

    def _limit(self, cursor: FollowerCursor) -> int:
        image = self._context.cluster.image
        follower_id = cursor.session.follower_id
        return self._throttle.limit(image, cursor.key, follower_id, self._lane)


class SessionPushes:
    """Builds the pushes and high watermark updates for both lanes of one session."""

    def __init__(self, replicas: Replicas, throttle: ReassignmentThrottle) -> None:
        self.context = context = replicas.context
        self._counters = context.counters
        self.lanes = {lane: LaneQueue(lane, replicas, throttle, self._offer) for lane in Lane}
        self._tail = tail = self.lanes[Lane.TAIL]
        # Transfers whose follower lacks the current high watermark or log start offset. The second
        # set waits longer, because no client waits for these high watermarks.
        self.progress, self.unread_progress = (
            PendingProgress[FollowerCursor](context.call_later, delay_ms, lambda: tail.wake())
            for delay_ms in (
                context.config.watermark_push_ms,
                context.config.unread_watermark_push_ms,
            )
        )

    def _offer(self, cursor: FollowerCursor) -> None:
        self.lanes[cursor.transfer.lane].offer(cursor)

    def remove(self, cursor: FollowerCursor) -> None:
        """Stop pushing a partition."""
        self.lanes[cursor.transfer.lane].remove(cursor)

    def close(self) -> None:
        """Stop the timers."""
        self.progress.close()
        self.unread_progress.close()
        for queue in self.lanes.values():
            queue.close()

    def add_entries(self, queue: LaneQueue, entries: Entries) -> None:
        """Add the entries that are ready on a lane to the next message."""
        header_bytes = 0
        for cursor, run in queue.take():
            entries.append(entry := cursor.advance(run))
            if queue is not self._tail:
                queue.count(cursor, run)
            self._counters.replication_bytes_out += len(run.data)
            header_bytes += len(entry[2])
            if header_bytes > _HEADER_BYTES_MAX:  # producer snapshots can make the headers large
                self._offer(cursor)
                break
        if queue.ready:
            queue.wake()
        if (self.progress.due or self.unread_progress.due) and queue is self._tail:
            self._add_progress(entries, header_bytes)

    def _add_progress(self, entries: Entries, header_bytes: int) -> None:
        for pending in (self.progress, self.unread_progress):
            for cursor in pending.take() if pending.due else ():
                if header_bytes > _HEADER_BYTES_MAX:
                    self.progress.note(cursor)
                else:
                    entries.append(entry := cursor.progress())
                    header_bytes += len(entry[2])


def _epoch_before(log: Log, offset: int) -> int | None:
    """Return the leader epoch of the record before an offset, or None if it was deleted."""
    return log.epochs.epoch_of(offset - 1) if offset > log.start_offset else None


def bytes_behind(log: Log, offset: int) -> int:
    """Estimate the bytes in a log after an offset. The result is exact near the end of the log."""
    active = log.segments.active
    if active.knows_position(offset):
        return active.size - active.position_of(offset)
    records = max(1, log.written_end_offset - log.local_start_offset)
    return (log.written_end_offset - offset) * log.record_bytes // records
