"""Judges a group's progress in one partition from periodic observations, without I/O.

Time counts towards *stuck* only while the same record waits for a group that has a consumer. A
consumer that keeps crashing is absent most of the time, like a job that runs every few minutes. The
time between two visits therefore counts only once both have failed. A visit that ends soon after a
commit has not failed. A stuck partition stays stuck until its offset moves.
"""

from msgspec import Struct

from millstream.v1 import group_coordinator_service_pb2 as pb

type Status = "pb.ConsumptionStatus.ValueType"
UNKNOWN = pb.CONSUMPTION_STATUS_UNSPECIFIED
KEEPING_UP = pb.CONSUMPTION_STATUS_KEEPING_UP
CATCHING_UP = pb.CONSUMPTION_STATUS_CATCHING_UP
NO_CONSUMER = pb.CONSUMPTION_STATUS_NO_CONSUMER
FALLING_BEHIND = pb.CONSUMPTION_STATUS_FALLING_BEHIND
STUCK = pb.CONSUMPTION_STATUS_STUCK
#: In ascending order of the attention that they need.
STATUSES = (KEEPING_UP, CATCHING_UP, UNKNOWN, NO_CONSUMER, FALLING_BEHIND, STUCK)


class Timeouts(Struct, frozen=True):
    """The periods of the judgement, which all follow from ``group.stuck.timeout.ms``."""

    stuck_ms: int

    @property
    def tolerance_ms(self) -> int:
        """How long a record may wait in a partition that keeps up."""
        return self.stuck_ms // 5

    @property
    def absence_ms(self) -> int:
        """How long a consumer may be away before its next failure counts as its first. By default,
        this is twice the longest pause of Kubernetes between two restarts."""
        return 2 * self.stuck_ms


class Observation(Struct, frozen=True):
    """The state of a partition at one moment."""

    #: The committed offset.
    offset: int
    #: The number of records that wait in the log, and the age of the first.
    waiting_records: int
    waiting_ms: int
    has_consumer: bool


class Progress:
    """The history of one partition. Times are monotonic milliseconds."""

    __slots__ = (
        "_consumer_ms",
        "_has_moved",
        "_has_visit_moved",
        "_is_stuck",
        "_lags",
        "_last",
        "_moved_ms",
        "_observed_ms",
        "_rolled_ms",
        "_stalled_since_ms",
        "_timeouts",
        "_visit_since_ms",
    )

    def __init__(
        self, timeouts: Timeouts, first: Observation, now_ms: int, committed_age_ms: int = 0
    ) -> None:
        """``committed_age_ms`` is the time since the last commit. It lets a coordinator that has
        just loaded a group continue where its predecessor stopped."""
        self._timeouts = timeouts
        self._last = first
        self._observed_ms = self._consumer_ms = self._moved_ms = self._rolled_ms = now_ms
        # False until the consumer has been seen to work.
        self._has_moved = not first.waiting_records
        self._has_visit_moved = self._is_stuck = False
        # The lag after the last move, and after two earlier moves that are a tolerance apart.
        self._lags = (first.waiting_records,) * 3
        self._stalled_since_ms: int | None = None
        # After a failover, the consumers get extra time to reconnect.
        self._visit_since_ms = now_ms + timeouts.tolerance_ms
        if first.has_consumer and first.waiting_records:
            self._stalled_since_ms = now_ms - min(first.waiting_ms, committed_age_ms)

    def pause(self, now_ms: int) -> None:
        """Leave out the time since the last observation, in which no consumer could work."""
        paused_ms = now_ms - self._observed_ms
        if self._stalled_since_ms is not None:
            self._stalled_since_ms += paused_ms
        self._consumer_ms += paused_ms
        self._observed_ms = now_ms
        self._visit_since_ms = max(self._visit_since_ms, now_ms)

    def observe(
        self,
        seen: Observation,
        now_ms: int,
        *,
        had_visit: bool,
        is_queued: bool = False,
        is_record_confirmed: bool = True,
    ) -> None:
        """Add an observation. ``had_visit`` is true if a consumer has come and gone since the
        last, and ``is_queued`` if it has been busy with another partition. The partition is not
        stuck until its first waiting offset is known to be a record."""
        timeouts, before = self._timeouts, self._last
        if is_queued and self._stalled_since_ms is not None:
            self._stalled_since_ms += now_ms - self._observed_ms
        self._last, self._observed_ms = seen, now_ms
        if seen.offset != before.offset or not seen.waiting_records:
            self._note_move(seen.waiting_records, now_ms)
            self._has_visit_moved |= seen.offset != before.offset
        elif now_ms - self._moved_ms >= timeouts.tolerance_ms:
            self._lags = (seen.waiting_records,) * 3  # A recovery begins at this lag.
        if not (seen.has_consumer or before.has_consumer or had_visit):
            if now_ms - self._consumer_ms > timeouts.absence_ms:
                self._stalled_since_ms = None
                self._has_moved = not seen.waiting_records
            return
        self._consumer_ms = now_ms
        if not before.has_consumer:
            self._visit_since_ms = now_ms
        if not seen.has_consumer:
            has_worked = self._has_visit_moved and now_ms - self._moved_ms < timeouts.tolerance_ms
            self._has_visit_moved = False
            if has_worked:
                self._stalled_since_ms = None
                return
        if not seen.waiting_records:
            return
        if self._stalled_since_ms is None:
            self._stalled_since_ms = now_ms
        if is_record_confirmed and not is_queued:
            self._is_stuck |= self._has_failed_for_long(now_ms - self._stalled_since_ms, now_ms)

    def _has_failed_for_long(self, stalled_ms: int, now_ms: int) -> bool:
        timeouts, seen = self._timeouts, self._last
        stalled_ms, visit_ms = min(stalled_ms, seen.waiting_ms), now_ms - self._visit_since_ms
        if seen.has_consumer:
            return visit_ms >= timeouts.tolerance_ms and stalled_ms >= timeouts.stuck_ms
        # A consumer that hangs leaves after max.poll.interval.ms. By default, that is as long as
        # the timeout, but it begins before the last automatic commit.
        has_hung = min(stalled_ms, visit_ms) >= timeouts.stuck_ms - timeouts.tolerance_ms
        return has_hung or stalled_ms >= timeouts.stuck_ms

    def _note_move(self, lag: int, now_ms: int) -> None:
        self._stalled_since_ms, self._is_stuck = None, False
        self._has_moved, self._moved_ms = True, now_ms
        _, recent, older = self._lags
        if now_ms - self._rolled_ms >= self._timeouts.tolerance_ms:
            recent, older, self._rolled_ms = lag, recent, now_ms
        self._lags = lag, recent, older

    def busy_ms(self, now_ms: int) -> int | None:
        """Return the time of the last move, if a consumer is working through a backlog."""
        is_busy = (
            self._has_visit_moved
            and now_ms - self._moved_ms < self._timeouts.stuck_ms
            and self._last.waiting_ms >= self._timeouts.tolerance_ms
        )
        return self._moved_ms if is_busy else None

    def is_stalled(self, now_ms: int) -> bool:
        """Return True if the partition is on its way to being stuck, or is stuck."""
        since_ms = self._stalled_since_ms
        return since_ms is not None and now_ms - since_ms >= self._timeouts.tolerance_ms

    def status(self, seen: Observation, now_ms: int, *, commits_alone: bool = False) -> Status:
        """Judge the current state, which may be newer than the last observation. ``commits_alone``
        is true if a client that is no member has committed recently, as Flink does."""
        stands = seen.offset == self._last.offset
        if stands and seen.waiting_records and self._is_stuck:
            return STUCK
        if not (seen.has_consumer or commits_alone):
            return NO_CONSUMER
        if not seen.waiting_records:
            return KEEPING_UP
        if stands and not self._has_moved:
            return UNKNOWN
        if seen.waiting_ms < self._timeouts.tolerance_ms:
            return KEEPING_UP
        if stands and now_ms - self._moved_ms >= self._timeouts.tolerance_ms:
            return FALLING_BEHIND
        # The lag rises between commits, so only values directly after a commit are comparable.
        lag = self._lags[0] if stands else seen.waiting_records
        return CATCHING_UP if lag < self._lags[2] else FALLING_BEHIND
