"""Finds the request sessions that have been unused for too long.

This module does no I/O, and takes the time as an argument.
"""

from collections.abc import Mapping

from millstream_metadata.image import RequestSession


class IdleSessions:
    """Tracks when each session was last used. A new controller starts without this knowledge, so
    every controller failover restarts the idle timeout of all sessions (invariant 1a, controller
    epochs)."""

    def __init__(self, idle_ms: int) -> None:
        self._idle_ms = idle_ms
        # Session id -> (version of its last use, when this version was first seen).
        self._seen: dict[int, tuple[int, int]] = {}

    def clear(self) -> None:
        """Forget all sessions."""
        self._seen = {}

    def idle(self, sessions: Mapping[int, RequestSession], now_ms: int) -> list[int]:
        """Ids of the sessions that have been unused for the allowed time."""
        seen = {}
        idle = []
        for session_id, session in sessions.items():
            used_version, since_ms = self._seen.get(session_id, (-1, 0))
            if used_version != session.used_version:
                used_version = session.used_version
                since_ms = now_ms
            seen[session_id] = (used_version, since_ms)
            if now_ms - since_ms >= self._idle_ms:
                idle.append(session_id)
        self._seen = seen
        return idle
