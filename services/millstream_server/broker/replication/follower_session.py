"""The leader's side of one follower's replication session.

All code runs on the event loop, and none of it uses gRPC. The session's two streams pass the
follower's positions and credit to ``handle``, and get the messages to send from ``next_message``.

If one of the two streams closes, so does the other, and the leader ignores reports from earlier
sessions. If a follower learns of a leader epoch before the leader does, the leader holds its
request for up to a second, which avoids thousands of retries.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Callable
from itertools import accumulate
from typing import Protocol

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.pushing.push_queue import join_entries
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replication.leader_wire import (
    divergence_entry,
    error_entry,
    evicted_entry,
    loss_epoch_entry,
)
from millstream_server.broker.replication.reassignment_throttle import ReassignmentThrottle
from millstream_server.broker.replication.session_pushes import (
    Entries,
    FollowerCursor,
    SessionPushes,
)
from millstream_server.broker.replication.transfers import (
    BeginElsewhere,
    Lane,
    LeaderLog,
    divergence_of,
)

_Key = tuple[bytes, int]
# These errors disappear once this broker's image has caught up or the partition is open. The leader
# holds such a round for up to ``_AHEAD_S`` before it rejects the round. Otherwise thousands of
# partitions would keep retrying.
_AHEAD_REASONS = frozenset(
    {Reason.UNKNOWN_LEADER_EPOCH, Reason.LEADER_NOT_AVAILABLE, Reason.NOT_LEADER}
)
_AHEAD_S = 1.0
# The leader stops reading from a follower while this many errors and divergences are waiting to be
# sent to it. Credit does not limit these entries.
_NOTICES_MAX = 10_000
# Producer snapshots can make such entries large, so a message ends after this many of their bytes.
_NOTICE_BYTES_MAX = 4 * 1024 * 1024


class CandidateWatch(Protocol):
    """Is notified of followers that may be ready to join the ISR, or to leave it permanently."""

    def candidate_reported(self, replica: Replica) -> None:
        """Handle a report from a follower that is not in the ISR, or has just begun a round."""


class FollowerSession:
    """Starts and stops the transfers to one follower, and applies the follower's reports."""

    def __init__(
        self,
        replicas: Replicas,
        watch: CandidateWatch,
        throttle: ReassignmentThrottle,
        *,
        follower_id: int,
        node_epoch: int,
        session_id: int,
    ) -> None:
        self.follower_id = follower_id
        self.node_epoch = node_epoch
        self.session_id = session_id
        # The lanes whose stream is open.
        self.open_lanes: dict[Lane, None] = {}
        # The error that ended the session, or None while it is active.
        self.ended: ServiceError | None = None
        self._replicas = replicas
        self._context = replicas.context
        self._watch = watch
        self._pushes = SessionPushes(replicas, throttle)
        self._tail = self._pushes.lanes[Lane.TAIL]
        self._on_end: list[Callable[[ServiceError], None]] = []
        self._cursors: dict[_Key, FollowerCursor] = {}
        # Entries that need no credit: errors, divergences, evicted records and sealed segments.
        self._notices: Entries = []
        # Rounds that are waiting for this broker to catch up, each with the error for a timeout.
        self._ahead: dict[_Key, tuple[pb.FollowerPosition, ServiceError]] = {}
        self._ahead_timer: asyncio.TimerHandle | None = None

    @property
    def is_backed_up(self) -> bool:
        """True while too many errors and divergences are waiting to be sent on the tail lane."""
        return len(self._notices) >= _NOTICES_MAX

    def connect(
        self, lane: Lane, wake: Callable[[], None], on_end: Callable[[ServiceError], None]
    ) -> None:
        """Connect a lane's stream. ``wake`` is called when the lane may have another message."""
        self._pushes.lanes[lane].wake = wake
        self._on_end.append(on_end)

    def end(self, reason: ServiceError) -> None:
        """End the session. If it has already ended, the first reason is kept."""
        if self.ended is not None:
            return
        self.ended = reason
        for key in list(self._cursors):
            self._drop(key)
        self._ahead.clear()
        if self._ahead_timer is not None:
            self._ahead_timer.cancel()
        self._notices.clear()
        self._pushes.close()
        for on_end in self._on_end:
            on_end(reason)

    # From the follower

    def handle(self, lane: Lane, request: pb.ReplicateRequest) -> bool:
        """Process a request that arrived on a lane. Returns True if it has left the session backed
        up. Raises ServiceError INVALID_REQUEST."""
        if self.ended is not None:
            return False
        queue = self._pushes.lanes[lane]
        if credit_bytes := request.credit_bytes:
            queue.grant(credit_bytes)
        for position in request.positions[:]:  # a list is cheaper to iterate
            if queue is not self._tail:
                raise ServiceError(
                    Reason.INVALID_REQUEST, "positions: not allowed on the catch-up lane"
                )
            if position.leave:
                self._drop((position.topic_id, position.partition))
                continue
            try:
                if position.HasField("begin"):
                    self._begin(position)
                else:
                    self._report(position)
            except ServiceError as error:
                if not self._may_wait(position, error):
                    self._reject(position, error)
        return bool(self._notices) and queue is self._tail and self.is_backed_up

    def _may_wait(self, position: pb.FollowerPosition, error: ServiceError) -> bool:
        """Hold a rejected round and return True if the follower's image is ahead of this broker.
        The round then begins automatically when this broker has become the leader or has caught
        up."""
        key = (position.topic_id, position.partition)
        state = self._context.cluster.image.partition(*key)
        known = state.leader_epoch if state is not None else 0
        opening = state is not None and state.leader_id == self._context.node_id
        ahead = position.leader_epoch > known or (position.leader_epoch == known and opening)
        if not ahead or not position.HasField("begin") or error.reason not in _AHEAD_REASONS:
            return False
        self._ahead[key] = (position, error)
        if self._ahead_timer is None:
            self._ahead_timer = self._context.call_later(_AHEAD_S, self._reject_ahead)
        return True

    def _reject_ahead(self) -> None:
        self._ahead_timer = None
        ahead = self._ahead
        self._ahead = {}
        for position, error in ahead.values():
            self._reject(position, error)

    def led(self, key: _Key) -> None:
        """Retry a held round, because this broker leads the partition after a change to it."""
        if key in self._ahead:
            position, _ = self._ahead.pop(key)
            try:
                self._begin(position)
            except ServiceError as error:
                if not self._may_wait(position, error):
                    self._reject(position, error)

    def _begin(self, position: pb.FollowerPosition) -> None:
        """Compare the logs, and push from the follower's log end offset if they match (invariants
        13 to 15: epoch checks, divergence and truncation)."""
        key = (position.topic_id, position.partition)
        self._drop(key)
        if self._context.cluster.image.partition(*key) is None:
            # The follower's image is ahead, which is common just after a topic is created.
            raise ServiceError(
                Reason.UNKNOWN_LEADER_EPOCH, "this broker does not know the partition yet"
            )
        replica = self._replicas.find(*key)
        state = replica.state
        state.check_epoch(position.leader_epoch)
        if self.follower_id not in state.replicas:
            # The follower's image or this broker's is behind.
            raise ServiceError(
                Reason.LEADER_NOT_AVAILABLE,
                f"node {self.follower_id} has no replica of the partition",
            )
        outside = self.follower_id not in state.in_sync.committed
        if outside and position.begin.partition_epoch > state.in_sync.partition_epoch:
            # The follower can join the ISR only after this broker knows that partition epoch.
            # Accepting the round now would require checking the follower again later.
            raise ServiceError(
                Reason.UNKNOWN_LEADER_EPOCH, "this broker does not know the partition epoch yet"
            )
        last_epoch = position.begin.last_epoch if position.begin.HasField("last_epoch") else None
        end = position.end_offset
        synced_end = position.synced_end_offset
        if synced_end > end:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"synced_end_offset: {synced_end} is greater than end_offset {end}",
            )
        loss_epoch = replica.log.cleaner.checkpoint.loss_epoch
        if position.begin.HasField("loss_epoch") and position.begin.loss_epoch < loss_epoch:
            # The follower may replace this log, so it must not join the ISR on its basis.
            self._notices.append(
                loss_epoch_entry(key, position.begin.round, state.leader_epoch, loss_epoch)
            )
            self._tail.wake()
            return
        log = LeaderLog(replica.log.epochs, replica.log.start_offset, state.written_end_offset)
        complete = self.follower_id in state.complete
        found = divergence_of(last_epoch, end, log, complete=complete)
        if found is not None:
            # A diverging position must not update the follower's progress (KAFKA-13141).
            self._notices.append(
                divergence_entry(
                    key,
                    position.begin.round,
                    state.leader_epoch,
                    found,
                    state.high_watermark,
                    log.start_offset,
                )
            )
            self._tail.wake()
            return
        if (evicted := replica.log.evicted_part()) is not None and end < evicted.end_offset:
            if last_epoch is not None and end < evicted.start_offset:
                raise BeginElsewhere(end, evicted.start_offset)  # No epoch describes its records.
            producers = replica.log.producers_before(evicted.end_offset)
            self._notices.append(
                evicted_entry(key, position.begin.round, state.leader_epoch, evicted, producers)
            )
            self._tail.wake()
            return
        cursor = FollowerCursor(self, self._pushes, replica, position, is_complete=complete)
        self._cursors[key] = cursor
        replica.add_follower(cursor)
        self._take_report(cursor, position, began=True)
        cursor.moved()

    def _report(self, position: pb.FollowerPosition) -> None:
        cursor = self._cursors.get((position.topic_id, position.partition))
        if cursor is None:
            return  # the round has ended, and the follower has been notified
        state = cursor.replica.state
        transfer = cursor.transfer
        if not state.leading or position.leader_epoch != state.leader_epoch:
            state.check_epoch(position.leader_epoch)
        transfer.reported(position.end_offset, position.synced_end_offset)
        self._take_report(cursor, position)
        # The transfer may be waiting to change its lane, or the follower may have its first reader.
        if transfer.next_offset < state.written_end_offset or position.unread != cursor.unread:
            cursor.unread = position.unread
            cursor.moved()

    def _take_report(
        self, cursor: FollowerCursor, position: pb.FollowerPosition, *, began: bool = False
    ) -> None:
        replica = cursor.replica
        transfer = cursor.transfer
        state = replica.state
        mark = state.high_watermark
        outcomes = state.follower_reported(
            self.follower_id,
            transfer.leader_epoch,
            transfer.reported_end,
            transfer.reported_synced_end,
            node_epoch=self.node_epoch,
            begun_at=cursor.begun_at,
            now_ms=self._context.clock.monotonic_ms(),
        )
        if position.HasField("log_start_offset"):
            state.followers.begins_at(self.follower_id, position.log_start_offset)
        if outcomes or state.high_watermark != mark:
            replica.deliver(outcomes)
        if began or self.follower_id not in state.in_sync.committed:
            self._watch.candidate_reported(replica)

    def _reject(self, position: pb.FollowerPosition, error: ServiceError) -> None:
        key = (position.topic_id, position.partition)
        cursor = self._cursors.get(key)
        round_number = position.begin.round
        if cursor is not None:
            round_number = round_number or cursor.transfer.round
            self._drop(key)
        self._note_error(key, round_number, error)

    def _note_error(self, key: _Key, round_number: int, error: ServiceError) -> None:
        self._context.counters.errors["replicate", error.reason] += 1
        replica = self._replicas.by_key.get(key)
        start_offset = replica.log.start_offset if replica is not None else 0
        # The offset becomes the follower's log start offset, so it must not pass evicted records.
        if isinstance(error, BeginElsewhere) and not (replica and replica.log.has_evicted):
            start_offset = error.offset
        epoch = self._replicas.newest_epoch(*key)
        self._notices.append(error_entry(key, round_number, epoch, error, start_offset))
        self._tail.wake()

    def _drop(self, key: _Key) -> None:
        self._ahead.pop(key, None)
        cursor = self._cursors.pop(key, None)
        if cursor is None:
            return
        self._pushes.remove(cursor)
        cursor.replica.remove_follower(cursor)
        if cursor.replica.state.leader_epoch == cursor.transfer.leader_epoch:
            cursor.replica.state.followers.left(self.follower_id)

    # From the partition

    def fail(self, cursor: FollowerCursor, error: ServiceError) -> None:
        """Stop pushing a partition, and send the error to the follower."""
        if not cursor.closed:
            self._drop(cursor.key)
            self._note_error(cursor.key, cursor.transfer.round, error)

    def offer_segment(self, cursor: FollowerCursor, entry: tuple[bytes, ...]) -> None:
        """Stop pushing a partition, and let the follower copy a sealed segment."""
        self._drop(cursor.key)
        self._notices.append(entry)
        self._tail.wake()

    # Messages

    def next_message(self, lane: Lane) -> bytes | None:
        """Return the next message for a lane, or None if there is nothing to send."""
        entries: Entries = []
        queue = self._pushes.lanes[lane]
        if self._notices and queue is self._tail:
            entries = self._take_notices()
        self._pushes.add_entries(queue, entries)
        return join_entries(entries) if entries else None

    def _take_notices(self) -> Entries:
        sizes = list(accumulate(len(entry[-1]) for entry in self._notices))
        count = bisect_left(sizes, _NOTICE_BYTES_MAX) + 1
        entries = self._notices[:count]
        self._notices = self._notices[count:]
        if self._notices:
            self._tail.wake()
        return entries
