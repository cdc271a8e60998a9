"""Detects that the followed metadata node is behind.

This module does no I/O, and takes the time as an argument.
"""

# Limits the doubling of the timeout. The next node may have to send a large image first.
_LIMIT_DOUBLINGS_MAX = 3


class ImageLag:
    """Compares the followed image with the versions that the controller reports."""

    def __init__(self, limit_ms: int) -> None:
        self._limit_ms = limit_ms
        # A version that the image has not reached yet, and when the wait for it began.
        self._awaited: tuple[int, int] | None = None
        self._doublings = 0

    def is_too_long(self, version: int, image_version: int, now_ms: int) -> bool:
        """Note a version that the controller reported. Returns True if the image has been behind
        for longer than the limit; the next node then gets twice the time."""
        if self._awaited is not None and image_version >= self._awaited[0]:
            self._awaited = None
            self._doublings = 0
        if self._awaited is None:
            if version > image_version:
                self._awaited = (version, now_ms)
            return False
        if now_ms - self._awaited[1] <= self._limit_ms << self._doublings:
            return False
        self._awaited = (self._awaited[0], now_ms)
        self._doublings = min(self._doublings + 1, _LIMIT_DOUBLINGS_MAX)
        return True
