"""Tracks how long this node may rely on its session. This code is pure: time is an argument.

Every acknowledged heartbeat extends the session, counted from the time that it was sent (invariant
3, node sessions). The extension takes effect once this node's image has the version named in the
response. Otherwise a deposed leader could continue to serve: its heartbeats are still acknowledged,
but the metadata node that it follows is behind and does not report the new leader.
"""

from collections import deque

# The maximum number of extensions that wait for the image. At this limit, the oldest extensions
# expired long ago.
_GRANTS_MAX = 64


class SessionLease:
    """The extensions of the current session."""

    def __init__(self) -> None:
        # (required image version, expiry on this node's monotonic clock), in ascending order.
        self._grants: deque[tuple[int, int]] = deque(maxlen=_GRANTS_MAX)
        self._until_ms: int | None = None

    def grant(self, version: int, until_ms: int) -> None:
        """Add the extension for an acknowledged heartbeat."""
        if self._grants and self._grants[-1][0] == version:
            until_ms = max(until_ms, self._grants.pop()[1])
        self._grants.append((version, until_ms))

    def is_held(self, image_version: int, now_ms: int) -> bool:
        """Return True if an extension has taken effect and has not expired."""
        while self._grants and self._grants[0][0] <= image_version:
            until_ms = self._grants.popleft()[1]
            self._until_ms = max(self._until_ms or until_ms, until_ms)
        return self._until_ms is not None and now_ms < self._until_ms

    @property
    def until_ms(self) -> int:
        """The expiry that ``is_held`` has last found, or 0."""
        return self._until_ms or 0

    def lose(self) -> bool:
        """End the session and drop all extensions; returns True if there were any."""
        had_any = self._until_ms is not None or bool(self._grants)
        self._grants.clear()
        self._until_ms = None
        return had_any
