"""The state machine of one replica: leadership, acknowledgements and the high watermark.

A replica has one of four roles. ``TRANSITIONS`` lists all changes of role::

    IDLE       holds the log, but neither leads nor has a leader to follow
    STARTING   is elected, and is writing the leader epoch to disk (invariant 9, durable epochs)
    LEADING    appends, acknowledges and serves reads
    FOLLOWING  replicates the leader's log

This module does not use clocks, files or networks. The caller passes in offsets and times, and
delivers the outcomes that the methods return.
"""

import enum
from collections import deque
from collections.abc import Iterable, Mapping

from millstream_metadata.image import FLUSH_FSYNC, PartitionState, Trim
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.state.appends import Append, Outcome, WaitingAppends
from millstream_server.broker.state.followers import NO_END, Followers
from millstream_server.broker.state.in_sync import InSyncSet, high_watermark, may_join


class Role(enum.Enum):
    """The role of a replica in its partition."""

    IDLE = "idle"
    STARTING = "starting"
    LEADING = "leading"
    FOLLOWING = "following"


class Event(enum.Enum):
    """An event that changes a replica's role."""

    ELECTED = "elected"
    EPOCH_BEGUN = "epoch begun"
    FOLLOW = "follow"
    RESIGN = "resign"


TRANSITIONS: dict[tuple[Role, Event], Role] = {
    **{(role, Event.ELECTED): Role.STARTING for role in Role},
    **{(role, Event.FOLLOW): Role.FOLLOWING for role in Role},
    **{(role, Event.RESIGN): Role.IDLE for role in Role},
    (Role.STARTING, Event.EPOCH_BEGUN): Role.LEADING,
}


class IllegalTransitionError(RuntimeError):
    """The event is not allowed in the current role. The state is unchanged."""


class Partition:
    """The state of one replica. docs/design/invariants.md defines its offsets and epochs."""

    def __init__(self, topic_id: bytes, topic: str, number: int, node_id: int) -> None:
        self.topic_id = topic_id
        self.topic = topic
        self.number = number
        self.node_id = node_id
        self.role = Role.IDLE
        # True while this replica may append records and serve requests as the leader.
        self.leading = False
        self.leader_id: int | None = None
        self.leader_epoch = 0
        self.replicas: tuple[int, ...] = ()
        # The ISR and the ELR, which are known to have every committed record (invariant 6, eligible
        # replicas).
        self.complete: frozenset[int] = frozenset()
        # The replicas that remain after a reassignment, or all replicas if there is none.
        self.target: frozenset[int] = frozenset()
        # How many target replicas must be in the ISR before the other replicas are removed.
        self.target_in_sync_min = 0
        self.in_sync = InSyncSet()
        # If true, only synced records count for the high watermark (invariant 10).
        self.fsync = True
        # True if the leader was elected although it may lack records (invariant 7, unclean
        # restarts).
        self.recovering = False
        # True while the leader waits for its followers before a planned move.
        self.handing_over = False
        # The stored trims, which this replica may have missed.
        self.trims: tuple[Trim, ...] = ()
        self.end_offset = 0
        self.written_end_offset = 0
        self.synced_end_offset = 0
        self.high_watermark = 0
        # On the leader, the offsets of the markers that the high watermark has not passed yet.
        self.markers: deque[int] = deque()
        # The log end offset at the start of this leader epoch (LESO).
        self.epoch_start_offset = 0
        # The progress of the other replicas in this leader epoch.
        self.followers = Followers()
        self._waiting = WaitingAppends()

    def __str__(self) -> str:
        return (
            f"{self.topic}-{self.number} {self.role.value} LE={self.leader_epoch} "
            f"PE={self.in_sync.partition_epoch} LESO={self.epoch_start_offset} "
            f"HW={self.high_watermark} synced={self.synced_end_offset} LEO={self.end_offset} "
            f"waiting={self.waiting}"
        )

    @property
    def waiting(self) -> int:
        """The number of appends that wait to be acknowledged."""
        return len(self._waiting.for_all) + len(self._waiting.for_leader)

    @property
    def counting_end_offset(self) -> int:
        """This replica's effective end offset, which decides acknowledgements: the synced end
        offset in fsync mode, and otherwise the written end offset."""
        return self.synced_end_offset if self.fsync else self.written_end_offset

    # Leadership

    def _step(self, event: Event) -> None:
        role = TRANSITIONS.get((self.role, event))
        if role is None:
            raise IllegalTransitionError(f"{event.value} while {self.role.value}")
        self.role = role
        self.leading = role is Role.LEADING

    def elect(
        self, state: PartitionState, end_offset: int, synced_end_offset: int
    ) -> list[Outcome]:
        """Record that this replica was elected in a newer epoch. It serves after
        ``begin_epoch``."""
        self._step(Event.ELECTED)
        outcomes = self._lose_leadership(state)
        self._take_state(state)
        self._set_ends(end_offset, synced_end_offset)
        return outcomes

    def begin_epoch(
        self,
        leader_epoch: int,
        start_offset: int,
        end_offset: int,
        synced_end_offset: int,
        markers: Iterable[int] = (),
    ) -> list[Outcome]:
        """Start to lead, now that the leader epoch and its start offset are durable (invariant 9,
        durable epochs). ``markers`` has the offset of each producer's last marker."""
        if leader_epoch != self.leader_epoch or self.role is not Role.STARTING:
            return []  # A later election has superseded this one.
        self._step(Event.EPOCH_BEGUN)
        self._set_ends(end_offset, synced_end_offset)
        # This is below the log end offset if the epoch began before the log was last opened.
        self.epoch_start_offset = start_offset
        self.markers = deque(sorted(offset for offset in markers if offset >= self.high_watermark))
        return self._advance()

    def _set_ends(self, end_offset: int, synced_end_offset: int) -> None:
        self.end_offset = end_offset
        self.written_end_offset = end_offset
        self.synced_end_offset = synced_end_offset
        self.epoch_start_offset = end_offset

    def follow(self, state: PartitionState) -> list[Outcome]:
        """Become a follower of the partition's leader."""
        self._step(Event.FOLLOW)
        outcomes = self._lose_leadership(state)
        self._take_state(state)
        return outcomes

    def resign(self, state: PartitionState | None) -> list[Outcome]:
        """Become idle, because there is no leader to follow. ``state`` is None if the partition is
        gone."""
        self._step(Event.RESIGN)
        outcomes = self._lose_leadership(state)
        if state is not None:
            self._take_state(state)
        return outcomes

    def update(self, state: PartitionState) -> list[Outcome]:
        """Apply a change within the leader epoch, such as of the ISR, its minimum size or the flush
        mode."""
        self._take_state(state)
        if not self.leading:
            return []
        outcomes = self._advance()
        if not self.in_sync.enough:
            failure = ServiceError(
                Reason.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
                f"{len(self.in_sync.committed)} in-sync replicas are left, "
                f"min.insync.replicas is {self.in_sync.min_size}",
                indeterminate=True,
            )
            outcomes += self._waiting.fail(failure, only_for_all=True)
        return outcomes

    def _take_state(self, state: PartitionState) -> None:
        if not self.in_sync.committed_change(state.isr, state.partition_epoch, state.min_isr):
            return
        self.leader_id = state.leader_id
        self.leader_epoch = state.leader_epoch
        self.replicas = state.replicas
        self.complete = frozenset((*state.isr, *state.elr))
        self.target = frozenset(state.target)
        self.target_in_sync_min = state.target_in_sync_min
        self.recovering = state.recovering
        self.handing_over = state.handover is not None
        self.trims = state.trims
        self.fsync = state.flush_mode == FLUSH_FSYNC
        self.followers.count_synced(self.fsync)

    def _lose_leadership(self, state: PartitionState | None) -> list[Outcome]:
        self.followers.clear()
        self.in_sync.set_joiners(frozenset())
        epoch = self.leader_epoch if state is None else state.leader_epoch
        # The high watermark of a later epoch must never acknowledge these appends (invariant 11,
        # acknowledgements).
        failure = ServiceError(
            Reason.NOT_LEADER,
            f"leadership was lost while the append waited; the leader epoch is {epoch} now",
            indeterminate=True,
        )
        return self.fail_waiting(failure)

    def fail_waiting(self, failure: ServiceError) -> list[Outcome]:
        """Fail all pending appends."""
        return self._waiting.fail(failure)

    # Producing

    def check_epoch(self, leader_epoch: int | None) -> None:
        """Raise ServiceError unless this replica leads in the caller's epoch (invariant 13, epoch
        checks)."""
        if leader_epoch is not None and leader_epoch != self.leader_epoch:
            if leader_epoch < self.leader_epoch:
                raise ServiceError(
                    Reason.FENCED_LEADER_EPOCH,
                    f"leader epoch {leader_epoch} is stale; the current one is {self.leader_epoch}",
                )
            raise ServiceError(
                Reason.UNKNOWN_LEADER_EPOCH,
                f"leader epoch {leader_epoch} is newer than this broker's, {self.leader_epoch}",
            )
        if self.leading:
            return
        if self.role is Role.STARTING:
            raise ServiceError(Reason.LEADER_NOT_AVAILABLE, "the elected leader is not ready yet")
        if self.leader_id is None:
            raise ServiceError(
                Reason.LEADER_NOT_AVAILABLE, "the partition has no leader at the moment"
            )
        raise ServiceError(Reason.NOT_LEADER, f"node {self.leader_id} leads the partition")

    def check_produce(self, leader_epoch: int | None, acks_all: bool) -> None:
        """Raise ServiceError if a produce request must be rejected before anything is appended
        (invariants 11 and 13, acknowledgements and epoch checks)."""
        if not self.leading:  # Report the other leader instead of a stale epoch.
            self.check_epoch(None)
        elif leader_epoch != self.leader_epoch:
            self.check_epoch(leader_epoch)
        if acks_all and not self.in_sync.enough:
            raise ServiceError(
                Reason.NOT_ENOUGH_REPLICAS,
                f"{len(self.in_sync.committed)} replicas are in sync, "
                f"min.insync.replicas is {self.in_sync.min_size}",
            )

    def appended(self, end_offset: int) -> None:
        """Record that offsets up to ``end_offset`` are assigned. They count only once written."""
        if end_offset < self.end_offset:
            raise ValueError(f"log end went back from {self.end_offset} to {end_offset}")
        self.end_offset = end_offset

    def written(self, written_end_offset: int, synced_end_offset: int) -> list[Outcome]:
        """Record the written and synced end offsets, and return the appends that this completes."""
        self.written_end_offset = written_end_offset
        self.synced_end_offset = max(self.synced_end_offset, synced_end_offset)
        # Records that a replica writes in another role count only after it is elected.
        return self._advance() if self.leading else []

    def truncate(self, end_offset: int, failure: ServiceError) -> list[Outcome]:
        """Undo a failed append. No offset from ``end_offset`` on has counted for the high
        watermark.

        All appends that wait for those offsets fail, including duplicates of the failed append. The
        next append gets the same offsets, and would otherwise acknowledge them (invariant 21,
        duplicate detection).
        """
        if end_offset < self.high_watermark:
            raise ValueError(
                f"log truncated to {end_offset}, below the high watermark {self.high_watermark}"
            )
        self.end_offset = end_offset
        self.written_end_offset = min(self.written_end_offset, end_offset)
        while self.markers and self.markers[-1] >= end_offset:
            self.markers.pop()
        return self._waiting.truncate(end_offset, failure)

    def forget(self, append: Append) -> bool:
        """Remove one pending append. Return False if it already has an outcome."""
        return self._waiting.forget(append)

    def await_ack(self, append: Append) -> bool:
        """Return True if the append is already acknowledged. Otherwise queue it for an outcome."""
        if append.acks_all:
            if append.last_offset < self.high_watermark and self.in_sync.enough:
                return True
        elif append.last_offset < self.counting_end_offset:
            return True
        self._waiting.add(append)
        return False

    def expire(self, now_ms: int) -> list[Outcome]:
        """Fail the appends whose deadline has passed."""
        return self._waiting.expire(now_ms)

    # Following

    def replicated(
        self, end_offset: int, written_end_offset: int, synced_end_offset: int, mark: int
    ) -> None:
        """Record this follower's end offsets and its leader's high watermark. The follower's high
        watermark is the leader's, limited to the follower's written end offset."""
        self.end_offset = end_offset
        self.written_end_offset = written_end_offset
        self.synced_end_offset = synced_end_offset
        self.high_watermark = max(self.high_watermark, min(mark, written_end_offset))

    def truncated_as_follower(self, start_offset: int, end_offset: int) -> None:
        """Record that this follower's log was truncated to match the leader's. If the log restarted
        at a new offset, everything below that offset is committed (KAFKA-9491)."""
        self.end_offset = self.written_end_offset = end_offset
        self.synced_end_offset = min(self.synced_end_offset, end_offset)
        self.high_watermark = min(max(self.high_watermark, start_offset), end_offset)

    # Replication

    def follower_reported(
        self,
        node_id: int,
        leader_epoch: int,
        end_offset: int,
        synced_end_offset: int,
        *,
        node_epoch: int,
        begun_at: int,
        now_ms: int,
    ) -> list[Outcome]:
        """Record a follower's end offsets. Reports from other leader epochs are ignored (invariant
        12, joining the ISR).

        ``node_epoch`` identifies the follower's registration. ``begun_at`` is the partition epoch
        that it knew when it began this round of replication. ``now_ms`` is monotonic.
        """
        if not self.leading or leader_epoch != self.leader_epoch or node_id not in self.replicas:
            return []
        self.followers.report(
            node_id,
            node_epoch,
            begun_at,
            end_offset,
            synced_end_offset,
            self.counting_end_offset,
            now_ms,
        )
        return self._advance()

    def look_at_followers(
        self, eligible: Mapping[int, int], now_ms: int, lag_ms_max: int
    ) -> list[Outcome]:
        """Update the lag of the followers, and make the high watermark wait for those that are
        about to join the ISR (invariant 10).

        Call this periodically while leading, since silent followers also lag. Also call it after a
        report from a follower that has just begun or is outside the ISR. For ``eligible``, see
        ``in_sync_changes``.
        """
        leader_end = self.counting_end_offset
        others = [node_id for node_id in self.replicas if node_id != self.node_id]
        self.followers.look(others, leader_end, now_ms)
        outsiders = [node_id for node_id in others if node_id not in self.in_sync.committed]
        self.in_sync.set_joiners(
            self.followers.about_to_join(outsiders, eligible, leader_end, now_ms, lag_ms_max)
        )
        # Most partitions are idle. In the others, a withdrawn proposal may allow the high watermark
        # to advance.
        return self._advance() if self.high_watermark < self.end_offset else []

    def may_join(self, node_id: int) -> bool:
        """Return True if a follower may be proposed for the ISR (invariant 12, joining the ISR).

        Reports from a round that began at an older partition epoch prove nothing. The follower may
        have lost its log since then, through corruption, or because it was removed from the
        partition and added again.
        """
        end = self.followers.ends.get(node_id)
        if end is None or self.followers.begun_at(node_id) != self.in_sync.partition_epoch:
            return False
        return may_join(end, self.high_watermark, self.epoch_start_offset)

    def propose_in_sync(self, members: Iterable[int]) -> int:
        """Propose a new ISR. Return the partition epoch for the request (invariant 4, ISR
        changes)."""
        return self.in_sync.propose(members)

    def lagging(self, node_ids: Iterable[int]) -> list[int]:
        """Return those of these ISR and ELR members that may lack some of this leader's records."""
        if self.high_watermark >= self.end_offset:
            return []
        ends = self.followers.ends
        return [node_id for node_id in node_ids if ends.get(node_id, NO_END) < self.end_offset]

    def lag_records(self, node_id: int) -> int:
        """Return how many records a replica is behind the log end offset, by its last report."""
        if node_id == self.node_id:
            return 0
        return max(0, self.end_offset - max(0, self.followers.ends.get(node_id, 0)))

    def lag_ms(self, node_id: int, now_ms: int) -> int:
        """Return how long a replica has been behind the leader's effective end offset, or 0 if it
        has not been checked yet."""
        return self.followers.lag_ms(node_id, self.counting_end_offset, now_ms)

    # Reading

    @property
    def is_high_watermark_current(self) -> bool:
        """False after an election, until the high watermark reaches the epoch start offset. Until
        then, the previous leader may have reported a higher one (invariant 18, visibility)."""
        return self.high_watermark >= self.epoch_start_offset

    def check_high_watermark_current(self) -> None:
        """Raise ServiceError if clients may not be given the end offset yet."""
        if not self.is_high_watermark_current:
            raise ServiceError(
                Reason.OFFSET_NOT_AVAILABLE,
                "the new leader's high watermark has not reached the start of its epoch yet",
            )

    def check_successors_reconciled(self, newest: PartitionState) -> None:
        """Raise ServiceError if a clean election could bring back records that this log lacks.
        A follower reports only after it has truncated them (invariant 14, divergence)."""
        if newest.leader_epoch != self.leader_epoch:
            raise ServiceError(Reason.NOT_LEADER, "the leader has changed")
        for node_id in (*newest.isr, *newest.elr):
            if node_id != self.node_id and self.followers.ends.get(node_id, NO_END) == NO_END:
                raise ServiceError(
                    Reason.OFFSET_NOT_AVAILABLE,
                    f"broker {node_id} can become the leader, and may have records that the "
                    "current leader lacks; start or reconnect that broker, and retry",
                )

    def _advance(self) -> list[Outcome]:
        own = self.counting_end_offset
        ends = self.followers.ends
        ends[self.node_id] = own
        mark = high_watermark(self.high_watermark, ends, self.in_sync)
        if self.markers and mark > self.markers[0]:
            mark = self._pass_markers(mark)
        if mark > self.end_offset:
            raise ValueError(f"high watermark {mark} passes the log end {self.end_offset}")
        self.high_watermark = mark
        # While the ISR is below its minimum size, appends are not acknowledged even if the high
        # watermark has passed them (invariant 11, acknowledgements).
        return self._waiting.acknowledge(mark if self.in_sync.enough else 0, own)

    def _pass_markers(self, mark: int) -> int:
        """Limit a new high watermark to the first marker that an in-sync replica has not synced. If
        a power failure removed an acknowledged marker, nothing would write it again."""
        ends = {**self.followers.synced_ends(), self.node_id: self.synced_end_offset}
        synced_end = min(mark, high_watermark(self.high_watermark, ends, self.in_sync))
        markers = self.markers
        while markers and markers[0] < synced_end:
            markers.popleft()
        return min(mark, markers[0]) if markers else mark
