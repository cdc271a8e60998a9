"""Tracks when a member's session expires by its own clock, and when heartbeats are due.

The response to a heartbeat extends the session from the time at which the heartbeat was *sent*. The
coordinator counts from when it received the heartbeat, which is later, so the member always stops
first (invariant 25, one owner per partition).

This module does no I/O, and receives the monotonic time as ``now_ms``.
"""

# Reconnect if the coordinator has not responded for this fraction of the session timeout.
_ANSWER_SHARE = 0.5


class MemberLease:
    """The session deadline and the heartbeat schedule of one member."""

    def __init__(self, session_timeout_ms: int, heartbeat_interval_ms: int) -> None:
        self.session_timeout_ms = session_timeout_ms or 45_000
        # When the next heartbeat is due.
        self.heartbeat_at_ms = 0
        self._interval_wanted_ms = heartbeat_interval_ms
        self._interval_ms = heartbeat_interval_ms
        # The send times of heartbeats and joins that have no response yet, by correlation id.
        self._unanswered: dict[int, int] = {}
        # The send time of the last heartbeat or join that has a response, or None without a
        # session.
        self._renewed_at_ms: int | None = None

    def agree(self, session_timeout_ms: int, heartbeat_interval_ms: int, now_ms: int) -> None:
        """Adopt the timeouts from the coordinator's join response. With 0, the member decides."""
        self.session_timeout_ms = session_timeout_ms or self.session_timeout_ms
        intervals = [
            interval_ms
            for interval_ms in (heartbeat_interval_ms, self._interval_wanted_ms)
            if interval_ms
        ]
        self._interval_ms = min(intervals, default=max(1, self.session_timeout_ms // 3))
        self.heartbeat_at_ms = now_ms + self._interval_ms

    def sent(self, correlation_id: int, now_ms: int) -> None:
        """Record that a heartbeat or join was sent."""
        self._unanswered[correlation_id] = now_ms
        self.heartbeat_at_ms = now_ms + self._interval_ms

    def answered(self, correlation_id: int) -> None:
        """Record the response to a heartbeat or join."""
        sent_ms = self._unanswered.pop(correlation_id, None)
        if sent_ms is None:
            return
        self._renewed_at_ms = max(sent_ms, self._renewed_at_ms or sent_ms)
        # Responses arrive in order, so no earlier request is still pending.
        for earlier in [known for known in self._unanswered if known < correlation_id]:
            del self._unanswered[earlier]

    def stream_ended(self) -> None:
        """Forget the pending requests of a stream that broke. The session continues."""
        self._unanswered.clear()

    def end(self) -> None:
        """Forget the session."""
        self._renewed_at_ms = None

    @property
    def end_ms(self) -> int | None:
        """The time at which the session expires unless it is renewed, or None without a session."""
        return (
            None if self._renewed_at_ms is None else self._renewed_at_ms + self.session_timeout_ms
        )

    @property
    def answer_due_ms(self) -> int:
        """The time at which to stop waiting for the coordinator's response and reconnect."""
        oldest = min(self._unanswered.values(), default=None)
        if oldest is None:
            return self.heartbeat_at_ms + self.session_timeout_ms
        return oldest + int(self.session_timeout_ms * _ANSWER_SHARE)
