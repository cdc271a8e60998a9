"""Wakes the thread that delivers a connection's messages."""

import os
import socket
from contextlib import suppress


class Wakeup:
    """A descriptor that is readable from a call of ``set`` until the next ``wait`` returns."""

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._writer.setblocking(False)
        self._pid = os.getpid()

    @property
    def is_inherited(self) -> bool:
        """True in a forked child, which would compete with its parent for the wake-ups."""
        return os.getpid() != self._pid

    def fileno(self) -> int:
        """Return the descriptor, for an event loop."""
        return self._reader.fileno()

    def set(self) -> None:
        """Make the descriptor readable. Any thread may call this, even after ``close``."""
        with suppress(OSError):  # The socket is full, and therefore readable, or it is closed.
            self._writer.send(b"\0")

    def wait(self, timeout: float | None) -> bool:
        """Wait until the descriptor is readable, and reset it. Returns False on a timeout."""
        self._reader.settimeout(timeout)
        try:
            self._reader.recv(4096)
        except BlockingIOError, TimeoutError:
            return False
        return True

    def close(self) -> None:
        """Close the descriptor."""
        self._reader.close()
        self._writer.close()
