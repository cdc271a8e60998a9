"""Replicates one partition from its leader: appends pushes, truncates and reports positions.

A round starts with a ``begin`` message that gives the leader this replica's log end offset. If the
logs diverge, the leader responds with the point of divergence, and the follower truncates its log
before the next round. Otherwise the leader pushes records. A push that does not match the log ends
the round, and the next round starts from the log end offset. The phases are::

    RESTING     no round is active: waiting for a session, a retry, sealing or pending disk work
    BEGUN       the round's ``begin`` has been sent or is about to be; its pushes are accepted
    TRUNCATING  the log is being truncated

If the log ends where a sealed segment of the leader begins, the leader ends the round. The follower
copies the segment's files while it rests, and receives batches only if the files are unusable.

Every push names the leader's compaction horizon. If this log may need a tombstone or a marker below
that offset, it is stale, and the reconciler replaces it with an empty one. So is a log that is
older than the leader's loss epoch, which the leader names instead of accepting the round.

The horizon does not cover a transaction whose records were deleted. So if a merged batch arrives
while a transaction from before this leader epoch or this broker's restart is open, the follower
truncates to the start of that transaction. If that start was deleted, or another transaction would
reopen, it discards the whole log.
"""

import asyncio
import enum
from collections import deque
from functools import partial
from typing import Any, Protocol

import structlog
from google.protobuf.internal.containers import RepeatedCompositeFieldContainer

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.unsealed import has_sealable_backlog, is_in_isr
from millstream_server.broker.replication.bulk_writes import BulkWrites
from millstream_server.broker.replication.follower_lane import FollowerLane
from millstream_server.broker.replication.follower_rules import (
    TruncationBelowMarkError,
    check_truncation,
    continues,
    end_epoch,
    horizon_to_continue,
    truncation_target,
)
from millstream_server.broker.state.staleness import Staleness
from millstream_server.storage.batches.compacted_batches import may_hide_marker
from millstream_server.storage.model.appends import AppendDone
from millstream_server.storage.model.epochs import EpochStart
from millstream_server.storage.model.errors import (
    LogDamagedError,
    LogGoneError,
    MalformedAppendError,
    StorageError,
)
from millstream_server.storage.model.evicted import EvictedPart
from millstream_server.storage.model.follower import EpochRun, take_frames
from millstream_server.storage.model.markers import is_marker

_log = structlog.get_logger()
# The backoff while the leader's image or this broker's image is behind. It grows with each retry,
# so that a leader that is opening thousands of partitions does not spend its time rejecting rounds.
_EPOCH_RETRY_MS = 30
_EPOCH_RETRY_MS_MAX = 1_000
# The backoff after a problem that lasts longer, such as a full disk or a leader without its log.
_FAILURE_RETRY_S = 0.5
_SEALING_POLL_S = 0.2
_NOT_REPORTED = (-1, -1, -1)
_EPOCH_REASONS = frozenset(
    {
        Reason.UNKNOWN_LEADER_EPOCH,
        Reason.NOT_LEADER,
        Reason.LEADER_NOT_AVAILABLE,
        Reason.FENCED_LEADER_EPOCH,
    }
)
# After these failures of a copy, fetching the segment's batches would be of no help.
_COPY_RETRY_REASONS = _EPOCH_REASONS | {Reason.OFFSET_NOT_AVAILABLE, Reason.DISK_FULL}


def _counts_only_synced(replica: Replica) -> bool:
    """Return True if the leader must count only the synced records of this follower.

    A compacted log outside the ISR may have replaced a stale one, whose records were synced. In
    page-cache mode too, it must not become eligible with an unsynced copy of them.
    """
    state = replica.state
    is_joining = state.node_id not in state.in_sync.committed
    return state.fsync or (is_joining and replica.log.config.compacted)


class Phase(enum.Enum):
    """Whether a followed partition is waiting, replicating or truncating."""

    RESTING = "resting"
    BEGUN = "begun"
    TRUNCATING = "truncating"


_BEGUN = Phase.BEGUN


class LeaderSession(Protocol):
    """The part of the replication session that a followed partition uses."""

    def next_round(self) -> int:
        """Return a round number that is unique within the session."""

    def report_soon(self, followed: "FollowedPartition") -> None:
        """Schedule a call of ``followed.add_position`` for the next message to the leader."""

    def stop_pushes(self, followed: "FollowedPartition") -> None:
        """Ask the leader to send no records of a partition until its next round."""


class FollowedPartition:
    """Replicates one partition during one leader epoch. All methods run on the event loop."""

    def __init__(
        self,
        replica: Replica,
        context: BrokerContext,
        bulk_writes: BulkWrites,
        copies: set[asyncio.Task[None]],
        leader_epoch: int,
    ) -> None:
        """``copies`` has the tasks of all partitions that are copying a sealed segment."""
        self.replica = replica
        # The topic id and the partition number.
        self.key = (replica.state.topic_id, replica.state.number)
        self.leader_epoch = leader_epoch
        self.phase = Phase.RESTING
        self.round = 0
        # The partition epoch that this broker knew when the round began.
        self._begun_at = 0
        self._context = context
        self._bulk_writes = bulk_writes
        self._syncs = _counts_only_synced(replica)
        self._log = replica.log
        self._session: LeaderSession | None = None
        # Increases whenever the results of pending work become obsolete: when a session starts,
        # when a round ends, and when this broker stops following.
        self._generation = 0
        self._begin_due = False
        # The number of consecutive rounds that the leader rejected because an image was behind.
        self._rejections = Backoff(_EPOCH_RETRY_MS, _EPOCH_RETRY_MS_MAX)
        # The log start offset, written end offset and synced end offset of the last report.
        self._reported = _NOT_REPORTED
        # The log end offset after all accepted records are staged, the leader epoch of the last of
        # these records, and the log's latest leader epoch.
        self._end = 0
        self._end_epoch: int | None = None
        self._newest_epoch: int | None = None
        # Runs that are accepted but not yet staged, each with its lane and the credit to return.
        self._runs: deque[tuple[EpochRun, FollowerLane, int]] = deque()
        # The leader's high watermark and log start offset, from its latest push.
        self._leader_high_watermark = 0
        self._leader_start = 0
        self._start_moving = False
        # The offset at which this log, while empty, last loaded the leader's producer snapshot.
        self._producers_at = -1
        # The records below this offset, and the producer state that results from them, may have
        # come from another leader.
        self._inherited_end = replica.log.end_offset
        # True once the log was truncated because this leader may have removed a marker.
        self._has_dropped_open = False
        # The sealed segments below this offset are replicated as batches.
        self._copies_from = 0
        # The copies of earlier rounds end by themselves.
        self._copies = copies
        # True until a client reads from this replica.
        self._unread = True
        replica.on_follower_read = self._client_reads

    # The session

    def attach(self, session: LeaderSession) -> None:
        """Begin a round in a newly established session with the leader."""
        self._session = session
        self._begin_now()

    def detach(self) -> None:
        """Stop replicating because the session or the leader epoch has ended. Records that are
        already staged are still written."""
        self._session = None
        self._rest()

    def mode_may_have_changed(self) -> None:
        """Sync and report the earlier writes if only synced records count from now on. Otherwise
        the leader never counts them (invariant 10, the high watermark)."""
        before = self._syncs
        self._syncs = _counts_only_synced(self.replica)
        if before or not self._syncs:
            return

        def synced(_: object, error: StorageError | None) -> None:
            if error is not None:
                self.replica.note_failure(error)
            elif self._session is not None:
                self._session.report_soon(self)

        self._context.writer.run(self._log, self._log.flush, synced)

    def isr_may_have_changed(self) -> None:
        """Begin a new round if this replica is not in the ISR and the partition epoch has
        increased. Reports from an older round do not let a replica join (invariant 12, joining the
        ISR)."""
        state = self.replica.state
        stepped = self._begun_at < state.in_sync.partition_epoch
        if stepped and self.phase is Phase.BEGUN and state.node_id not in state.in_sync.committed:
            self._begin_now()

    def _client_reads(self) -> None:
        """Ask the leader to send each high watermark promptly, because a client waits for it."""
        if self._unread:
            self._unread = False
            self._reported = _NOT_REPORTED
            if self._session is not None:
                self._session.report_soon(self)

    def start_may_have_moved(self) -> None:
        """Report the log start offset, so that the leader sends no client here for deleted
        records. A quiet partition has no other occasion for a report."""
        if self._session is not None:
            self._session.report_soon(self)

    def add_position(
        self, positions: "RepeatedCompositeFieldContainer[pb.FollowerPosition]"
    ) -> None:
        """Add the next report for the leader, unless nothing has changed since the last one."""
        log = self._log
        synced_end = log.synced_end_offset
        # In page-cache mode, the leader counts the written end offset.
        hides_unsynced = self._syncs and not (self.replica.state.fsync or self._begin_due)
        end = synced_end if hides_unsynced else log.written_end_offset
        offsets = (log.start_offset, end, synced_end)
        if self.phase is not _BEGUN or (offsets == self._reported and not self._begin_due):
            return
        self._reported = offsets
        position = positions.add()
        position.topic_id, position.partition = self.key
        position.leader_epoch = self.leader_epoch
        position.log_start_offset, position.end_offset, position.synced_end_offset = offsets
        position.unread = self._unread
        if self._begin_due:
            self._begin_due = False
            begin = pb.FollowerBegin(
                round=self.round,
                last_epoch=log.epochs.latest,
                partition_epoch=self._begun_at,
                copies_sealed_from=self._copies_from,
                loss_epoch=log.cleaner.checkpoint.loss_epoch,
            )
            position.begin.CopyFrom(begin)

    def _rest(self) -> None:
        """End the round."""
        self._generation += 1
        self.phase = Phase.RESTING
        self._begin_due = False
        while self._runs:
            _, lane, size = self._runs.popleft()
            lane.give_back(size)

    def _begin(self) -> None:
        """Begin a round as soon as the log has no pending disk work."""
        generation = self._generation
        log = self._log
        if log.failure is not None:
            return

        def settled(_: object, error: StorageError | None) -> None:
            if not self._ended(generation, error):
                self._round_begins(self._session)

        behind = self._syncs and log.synced_end_offset < log.end_offset
        if log.in_flight or self._context.writer.has_jobs(log) or behind:
            # Wait for pending jobs, since a truncation for an earlier leader would lower the log
            # end offset after it was reported. Also sync any earlier writes that the leader would
            # otherwise never count.
            self._context.writer.run(log, log.flush if behind else lambda: None, settled)
        else:
            self._round_begins(self._session)

    def _round_begins(self, session: LeaderSession | None) -> None:
        log = self._log
        # Corruption may have been detected while the round was waiting for the disk.
        if session is None or log.failure is not None:
            return
        self.phase = Phase.BEGUN
        self.round = session.next_round()
        self._begun_at = self.replica.state.in_sync.partition_epoch
        self._begin_due = True
        self._end = log.end_offset
        self._inherited_end = min(self._inherited_end, self._end)
        self._end_epoch = end_epoch(log.epochs, log.start_offset, self._end)
        self._newest_epoch = log.epochs.latest
        self._update_replica()
        self.replica.deliver([])
        session.report_soon(self)

    def _begin_now(self) -> None:
        self._rest()
        self._begin()

    def _begin_later(self, delay_s: float) -> None:
        self._rest()
        generation = self._generation

        def again() -> None:
            if generation == self._generation:
                self._begin()

        self._context.call_later(delay_s, again)

    # Pushes

    def take(self, push: Any, lane: FollowerLane) -> None:
        """Process a ``ReplicatedPartition`` message. All credit that it used is returned, either
        immediately or when its records are written."""
        frames = push.frames  # every access to the field copies it
        size = len(frames)
        if push.round != self.round or self.phase is not _BEGUN or self._begin_due:
            lane.give_back(size)
        elif not size and push.error:
            self._rejected(Reason.of_number(push.error), push)
        elif push.leader_epoch != self.leader_epoch:
            # The leader's image or this broker's is behind. Only the image determines the leader.
            lane.give_back(size)
            self._begin_later(_EPOCH_RETRY_MS / 1000)
        elif not size and push.loss_epoch:
            self._take_loss_epoch(push.loss_epoch)
        elif not size and push.HasField("divergence"):
            self._truncate(push.divergence)
        elif not size and push.HasField("evicted"):
            self._run_truncation(partial(self._skip_evicted, _evicted_part(push), push.producers))
        elif (
            push.compaction_horizon > self._end or self._log.cleaner.checkpoint.horizon > self._end
        ) and not self._accepts_horizon(push.compaction_horizon):
            lane.give_back(size)
        elif push.producers and self._lacks_producers():
            lane.give_back(size)
            self._run_truncation(
                partial(self._take_producers, self._log.end_offset, push.producers)
            )
        else:
            self._rejections.reset()
            self._leader_high_watermark = push.high_watermark
            self._leader_start = push.log_start_offset
            if size:
                self._take_frames(push, frames, lane)
            elif push.sealed_end_offset:
                self._take_sealed_segment(push)
            # Without readers, the update can wait until the records are written.
            if not (size and self._unread) and self.phase is _BEGUN:
                self._update_replica()

    def _take_loss_epoch(self, epoch: int) -> None:
        """End the round, and either save the leader's loss epoch or have the log replaced.

        Either log may have been compacted with records that the election lost. A truncation would
        neither bring back the values that they replaced, nor remove those that they deleted.
        """
        log = self._log
        state = self.replica.state
        # An eligible replica has caught up since the election, with a release without loss epochs.
        if state.node_id in state.complete or log.local_start_offset == self._end:
            self._run_truncation(partial(log.cleaner.set_loss_epoch, epoch))
        else:
            reason = f"the election of leader epoch {epoch} may have lost compacted records"
            self._report_stale(reason, has_lost_records=True)

    def _accepts_horizon(self, leader_horizon: int) -> bool:
        """Return True if this log can take the records of a leader with this compaction horizon.
        Otherwise end the round, and either save another horizon or have the log replaced."""
        log = self._log
        own = log.cleaner.checkpoint.horizon
        is_empty = log.local_start_offset == self._end
        horizon = horizon_to_continue(own, leader_horizon, self._end, is_empty=is_empty)
        if horizon is None:
            reason = (
                f"the log ends at offset {self._end}, and the leader may have removed the "
                f"tombstones and transaction markers below offset {leader_horizon}"
            )
            self._report_stale(reason, has_lost_records=False)
        elif horizon != own:
            self._run_truncation(partial(log.cleaner.set_horizon, horizon))
        return horizon == own

    def _report_stale(self, reason: str, *, has_lost_records: bool) -> None:
        """End the round. If the log cannot be replaced yet, the next round reports it again."""
        self._begin_later(_FAILURE_RETRY_S)
        self.replica.note_stale(Staleness(self.leader_epoch, reason, has_lost_records))

    def _lacks_producers(self) -> bool:
        log = self._log
        return log.start_offset == log.end_offset != self._producers_at

    def _take_producers(self, offset: int, producers: bytes) -> None:
        self._restart(offset, producers)
        self._producers_at = offset

    def _restart(self, offset: int, producers: bytes = b"") -> None:
        """Replace all records and all producer state. This runs on the writer thread."""
        self._log.restart(offset, producers)
        self._inherited_end = 0
        self._producers_at = -1

    def _skip_evicted(self, part: EvictedPart, producers: bytes) -> None:
        """Continue at the leader's local log start offset. This runs on the writer thread."""
        self._log.skip_evicted(part, producers)
        self._inherited_end = 0
        self._producers_at = -1

    def _take_frames(self, push: Any, frames: bytes, lane: FollowerLane) -> None:
        size = len(frames)
        try:
            self._check_continues(push)
            runs = take_frames(frames, self._end, self._newest_epoch)
        except MalformedAppendError as error:
            lane.give_back(size)
            self._reject_push(error)
            return
        if archived_end := push.archived_end_offset:
            self.replica.leader_archived_end = self.leader_epoch, archived_end
        runs[0].begins_segment = push.begins_segment
        for run in runs:
            self._runs.append((run, lane, size if run is runs[-1] else 0))
        self._end = run.end_offset
        self._end_epoch = self._newest_epoch = run.epoch
        self._context.counters.replication_bytes_in += size
        self._stage()

    def _check_continues(self, push: Any) -> None:
        """Raise MalformedAppendError unless the records of a push follow the accepted ones."""
        previous_epoch = push.previous_epoch if push.HasField("previous_epoch") else None
        if not continues(push.previous_offset, previous_epoch, self._end, self._end_epoch):
            raise MalformedAppendError(
                f"the leader's records start at offset {push.previous_offset} after leader "
                f"epoch {previous_epoch}, but the log end offset is {self._end} with leader "
                f"epoch {self._end_epoch}"
            )

    def _reject_push(self, error: MalformedAppendError) -> None:
        _log.info(
            "invalid records from the leader, fetching again",
            **self._log_fields(),
            reason=str(error),
        )
        self._context.counters.refused_pushes += 1
        self._begin_later(_EPOCH_RETRY_MS / 1000)

    def _take_sealed_segment(self, push: Any) -> None:
        """Copy the files of a segment, unless only its batches can show how to continue."""
        try:
            self._check_continues(push)
        except MalformedAppendError as error:
            self._reject_push(error)
            return
        if self._inherited_transaction_start() is not None:
            self._copies_from = push.sealed_end_offset
            self._begin_now()
        else:
            self.replica.leader_archived_end = self.leader_epoch, push.archived_end_offset
            self._rest()
            copy = asyncio.create_task(self._copy_segment(self._generation, push.sealed_end_offset))
            self._copies.add(copy)
            copy.add_done_callback(self._copies.discard)

    async def _copy_segment(self, generation: int, end_offset: int) -> None:
        def is_wanted() -> bool:
            # The image may already name another leader, whose log was not compared with this one.
            state = self._context.cluster.image.partition(*self.key)
            is_same_leader = state is not None and state.leader_epoch == self.leader_epoch
            return is_same_leader and generation == self._generation

        try:
            is_copied = await self._context.sealing.append_segment(self._log.key, is_wanted)
        except StorageError as error:
            self._ended(generation, error)
            return
        except ServiceError as error:
            if not self._ended(generation, None):
                self._copy_failed(error, end_offset)
            return
        except Exception:  # noqa: BLE001 - a bug in copying must not stop replication
            _log.exception("copying a sealed segment failed", **self._log_fields())
            is_copied = False
        if not is_copied:
            self._copies_from = end_offset
        if not self._ended(generation, None):
            self._begin()

    def _copy_failed(self, error: ServiceError, end_offset: int) -> None:
        """Retry a copy, or fetch the segment's batches if the failure may last. For example, a
        leader that cannot read its files notices their corruption when it rebuilds the batches."""
        if error.reason in _COPY_RETRY_REASONS:
            _log.debug("replication paused", **self._log_fields(), reason=error.message)
        else:
            _log.info(
                "copying a sealed segment failed, so its records are fetched instead",
                **self._log_fields(),
                reason=f"{error.reason}: {error.message}",
            )
            self._copies_from = end_offset
        self._begin_later(_FAILURE_RETRY_S)

    def _stage(self) -> None:
        """Stage the accepted runs. A new leader epoch is made durable before its first append
        (invariant 9, durable epochs)."""
        log = self._log
        writer = self._context.writer
        bulk = self._bulk_writes
        while self._runs and not log.epoch_pending:
            run, lane, size = self._runs[0]
            if log.unstable.starts and (start := self._undecidable_start(run)) is not None:
                self._drop_open_transactions(start)
                return
            if run.epoch != log.epochs.latest:
                writer.begin_epoch(
                    log,
                    run.epoch,
                    partial(self._epoch_begun, self._generation),
                    at_offset=run.batches[0].header.base_offset,
                )
                return
            if run.end_offset < self._leader_high_watermark and self._should_wait_for_sealing():
                self._wait_for_sealing()
                return
            in_bulk = lane.bulk and self._syncs
            if in_bulk and not bulk.has_turn(self._stage):
                return
            try:
                # Markers may use the disk's reserve, as on the leader. They have no records.
                essential = self.replica.internal or (
                    not run.batches[0].header.record_count
                    and all(is_marker(batch.header) for batch in run.batches)
                )
                self._context.disk.reserve_space(size, self.replica.state, essential=essential)
                staged = log.stage_as_follower(
                    run.batches, begins_segment=run.begins_segment, sync=self._syncs
                )
            except StorageError as error:
                self._storage_failed(error)
                return
            except ServiceError as error:  # the disk is full
                _log.debug("replication paused", **self._log_fields(), reason=error.message)
                self._begin_later(_FAILURE_RETRY_S)
                return
            self._runs.popleft()
            done: AppendDone = partial(self._written, self._generation, lane, size)
            writer.submit(log, staged, bulk.begun(size, done) if in_bulk else done)

    def _should_wait_for_sealing(self) -> bool:
        """Batches take several times their sealed size, and may arrive faster than they are sealed.
        A replica outside the ISR must not take the space that the other partitions need."""
        context = self._context
        replica = self.replica
        if replica.internal or not (replica.settings.sealing and context.disk.is_short):
            return False
        return not is_in_isr(context, replica) and has_sealable_backlog(context, replica)

    def _wait_for_sealing(self) -> None:
        """End the round, because holding its credit would stall the session's other partitions."""
        _log.debug("replication paused", **self._log_fields(), reason="waiting for sealing")
        self._rest()
        if self._session is not None:
            self._session.stop_pushes(self)
        generation = self._generation

        def check() -> None:
            if generation != self._generation or self._log.failure is not None:
                return
            self._update_replica()  # Sealing needs the high watermark of the last writes.
            if self._should_wait_for_sealing():
                self._context.call_later(_SEALING_POLL_S, check)
            else:
                self._begin()

        self._context.call_later(_SEALING_POLL_S, check)

    def _epoch_begun(self, generation: int, _: object, error: StorageError | None) -> None:
        if not self._ended(generation, error):
            self._stage()

    def _written(
        self, generation: int, lane: FollowerLane, size: int, _: int, error: StorageError | None
    ) -> None:
        lane.give_back(size)
        if error is not None or generation != self._generation:
            self._ended(generation, error)
        elif self._session is not None:
            self._update_replica()
            self._session.report_soon(self)

    def _update_replica(self) -> None:
        log = self._log
        state = self.replica.state
        state.replicated(
            log.end_offset,
            log.written_end_offset,
            log.synced_end_offset,
            self._leader_high_watermark,
        )
        if log.unstable.starts:
            log.unstable.release(state.high_watermark)
        if not self._unread:
            self.replica.deliver([])
        # Delete the records that the leader has deleted, but only below the high watermark.
        if (
            log.start_offset < min(self._leader_start, state.high_watermark)
            and not self._start_moving
        ):
            self._move_start(min(self._leader_start, state.high_watermark))
        elif log.start_offset > self._reported[0] and self._session is not None:
            self._session.report_soon(self)  # local retention moved the log start offset

    def _move_start(self, start: int) -> None:
        self._start_moving = True

        def again() -> None:
            if self.phase is Phase.BEGUN and self._session is not None:
                self._update_replica()

        def moved(_: object, error: StorageError | None) -> None:
            self._start_moving = False
            if error is not None:
                self.replica.note_failure(error)
                self._context.call_later(_FAILURE_RETRY_S, again)
            elif self.phase is Phase.BEGUN and self._session is not None:
                self._update_replica()  # the leader's log start offset may have advanced again
                self._session.report_soon(self)

        self._context.writer.run(self._log, partial(self._log.delete_before, start), moved)

    # Errors and truncation

    def _ended(self, generation: int, error: StorageError | None) -> bool:
        """Return True if work that began in ``generation`` has failed or is obsolete. The error of
        obsolete work is still recorded, because it may be the only sign that the log is corrupt."""
        if generation == self._generation and error is not None:
            self._storage_failed(error)
        elif error is not None and not isinstance(error, LogGoneError):
            self.replica.note_failure(error)
        return generation != self._generation or error is not None

    def _storage_failed(self, error: StorageError) -> None:
        self.replica.note_failure(error)
        self._begin_later(_FAILURE_RETRY_S)

    def _rejected(self, reason: str, push: Any) -> None:
        log = self._log
        start = push.log_start_offset
        empty = log.local_start_offset == log.end_offset
        if reason == Reason.OFFSET_OUT_OF_RANGE and (empty or start >= log.end_offset):
            # Discard the log and restart at the leader's offset. Either the leader has deleted all
            # records that this log has or needs next, or this log is empty and starts inside a
            # batch or has leader epochs that the leader no longer knows.
            self._run_truncation(partial(self._restart, start))
            return
        soon = reason in _EPOCH_REASONS
        if not soon:
            why = f"{reason}: {push.message}"
            _log.info("fetching from the leader failed, retrying", **self._log_fields(), reason=why)
            self._begin_later(_FAILURE_RETRY_S)
            return
        self._begin_later(self._rejections.next_s())

    def _log_fields(self) -> dict[str, Any]:
        """Return the topic and the partition as fields for a log line."""
        return {"topic": self.replica.state.topic, "partition": self.replica.state.number}

    def _truncate(self, to: Any) -> None:
        log = self._log
        ends = log.start_offset, log.end_offset
        target = truncation_target(to.epoch, to.end_offset, log.epochs, *ends)
        self._run_truncation(partial(log.truncate_to, target), target)

    def _undecidable_start(self, run: EpochRun) -> int | None:
        """Return the start of the oldest open transaction whose marker the leader may have removed.

        A leader keeps its markers while a replica is outside the ISR. It may have removed them
        before this replica was assigned, however, and the transaction's records may have come from
        a leader that had not compacted them.
        """
        if not any(may_hide_marker(batch.header) for batch in run.batches):
            return None
        return self._inherited_transaction_start()

    def _inherited_transaction_start(self) -> int | None:
        """Return the start of the oldest open transaction, if another leader may have sent it."""
        starts = [
            producer.open.start_offset
            for producer in self._log.producers.transactional()
            if producer.open
        ]
        start = min(starts, default=self._inherited_end)
        return start if start < self._inherited_end else None

    def _drop_open_transactions(self, start: int) -> None:
        """Truncate the log, in order to replicate the leader's compacted records instead. This
        replica is not in the ISR, because the leader has compacted records that it lacks."""
        log = self._log
        if log.in_flight:
            self._begin_now()  # The next round begins when the log can be truncated.
            return
        # A truncation may reopen a transaction that overlaps. Do not step back one at a time.
        target = 0 if self._has_dropped_open else start
        self._has_dropped_open = True
        self._run_truncation(partial(self._drop_from, target))

    def _drop_from(self, offset: int) -> None:
        """Remove the records and the producer state from an offset on. A truncation cannot reach
        below the local start offset, so it would leave open a transaction that began there."""
        log = self._log
        if log.truncate_to(max(offset, log.local_start_offset)) <= log.local_start_offset:
            self._restart(log.start_offset)

    def _run_truncation(self, job: Any, target: int | None = None) -> None:
        state = self.replica.state
        if target is not None:
            image_state = self._context.cluster.image.partition(*self.key)
            recovering = image_state is not None and image_state.recovering
            try:
                check_truncation(target, state.high_watermark, recovering=recovering)
            except TruncationBelowMarkError as error:
                # This replica most likely missed an election that lost data. Its log may hold the
                # last remaining committed records, so it is set aside for an operator to inspect,
                # and the partition is replicated again from the start.
                self._rest()
                apart = LogDamagedError(str(error), offset=target, path=self._log.path)
                self._log.fail(apart)
                self.replica.note_failure(apart)
                return
        self._rest()
        # The changed log may catch up and join the ISR, and must not be replaced then.
        self.replica.staleness = None
        self.phase = Phase.TRUNCATING
        generation = self._generation
        before = self._log.end_offset

        def truncated(_: object, error: StorageError | None) -> None:
            # Read the offsets from the log, because a job can fail after it has truncated.
            if self._log.end_offset < state.high_watermark:
                # Different records will get the truncated offsets, so readers must not continue.
                lost = ServiceError(
                    Reason.OFFSET_NOT_AVAILABLE, "the log was truncated after a data loss"
                )
                self.replica.lose_readers(lost)
            state.truncated_as_follower(self._log.local_start_offset, self._log.end_offset)
            end = self._log.end_offset
            if error is None and end != before:
                _log.info(
                    "log truncated to match the leader"
                    if end < before
                    else "log continues after the records that are only in the archive"
                    if self._log.has_evicted
                    else "log reset to the leader's log start offset",
                    **self._log_fields(),
                    end_offset=end,
                    previous_end_offset=before,
                )
            if not self._ended(generation, error):
                self.phase = Phase.RESTING
                self._begin()

        self._context.writer.run(self._log, job, truncated)


def _evicted_part(push: Any) -> EvictedPart:
    evicted = push.evicted
    epochs = tuple(EpochStart(entry.epoch, entry.start_offset) for entry in evicted.epochs)
    newest_ms = evicted.newest_ms if evicted.HasField("newest_ms") else None
    return EvictedPart(push.log_start_offset, evicted.end_offset, epochs, newest_ms)
