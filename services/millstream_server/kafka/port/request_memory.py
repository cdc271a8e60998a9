"""Decides which large requests may be read, so that together they fit into memory.

Closing a connection to free memory would lose responses, and its producer would send stored batches
again. So large requests wait in their sockets. Requests that fit into one read never wait.

This module does no I/O.
"""

from typing import Protocol


class Reader(Protocol):
    """A connection that receives requests."""

    def ask_for_turn(self) -> None:
        """Ask ``may_grow`` again soon."""


class RequestMemory:
    """While requests hold more than an eighth of the limit, only the oldest incomplete request is
    read. That request also waits while complete requests hold more than half of the limit."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0
        self._bytes_by_reader: dict[Reader, int] = {}
        # The readers of incomplete large requests, oldest first, and their part of ``_bytes``.
        self._growing: dict[Reader, None] = {}
        self._growing_bytes = 0
        self._paused: dict[Reader, None] = {}

    def note(self, reader: Reader, request_bytes: int, *, growing: bool) -> None:
        """Record the bytes that a reader's requests hold. ``growing`` is True while a large request
        is incomplete."""
        before = self._bytes_by_reader.pop(reader, 0)
        if request_bytes:
            self._bytes_by_reader[reader] = request_bytes
        self._bytes += request_bytes - before
        if reader in self._growing:
            self._growing_bytes -= before
        if growing:
            self._growing[reader] = None
            self._growing_bytes += request_bytes
        elif self._growing:
            self._growing.pop(reader, None)
            self._paused.pop(reader, None)
            self._resume_paused()

    def may_grow(self, reader: Reader) -> bool:
        """Return True if the reader may read more of its large request. If not, its
        ``ask_for_turn`` is called when that has changed."""
        if self._has_capacity() or reader is self._oldest_that_may_grow():
            return True
        self._paused[reader] = None
        return False

    def _has_capacity(self) -> bool:
        return self._bytes <= self._bytes_max // 8

    def _oldest_that_may_grow(self) -> Reader | None:
        if self._bytes - self._growing_bytes > self._bytes_max // 2:
            return None
        return next(iter(self._growing), None)

    def _resume_paused(self) -> None:
        oldest = self._oldest_that_may_grow()
        for reader in tuple(self._paused) if self._has_capacity() else (oldest,):
            if reader is not None and reader in self._paused:
                del self._paused[reader]
                reader.ask_for_turn()
