"""The log lines that no broker has acknowledged yet, in order.

Lines are in the spool if there is one. They are in memory if there is none, if it is full, or if
its disk fails. A line waits in memory only behind the spooled lines, which preserves the order.
"""

import threading
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from millstream.logging.line import Line
from millstream.logging.spool import Spool

_TAKE_BYTES = 4 * 1024 * 1024
# A signal handler can interrupt a log call that holds the lock, and then wait for the shipper.
_LOCK_WAIT_S = 0.2
# A shorter line counts as this size, because its Python objects take about as much memory.
_LINE_BYTES_MIN = 100


class LineQueue:
    """Any thread or signal handler may call ``put``. One thread takes and confirms lines."""

    def __init__(self, memory_bytes: int, spool: Spool | None) -> None:
        self._memory_bytes = memory_bytes
        self._spool = spool
        # Reentrant, because a signal handler or a finalizer may log in the middle of a log call.
        self._lock = threading.RLock()
        self._spooling = False
        self._sealed = False
        self._waiting: deque[Line] = deque()
        # Lines that were taken from memory and are not confirmed yet.
        self._taken: deque[Line] = deque()
        # The memory in use is the difference of the next two counters. Only ``confirm`` changes the
        # second one.
        self._added_bytes = 0
        self._confirmed_bytes = 0
        self._spooled = 0
        self._taken_are_own = True
        # Counts of this process's lines.
        self.accepted = 0
        self.confirmed = 0
        self.dropped = 0

    @property
    def in_memory(self) -> int:
        """The number of lines that would be lost if the process exited now."""
        return len(self._waiting) + len(self._taken)

    def put(self, line: Line) -> bool:
        """Add a line, or count it as dropped if there is no space. Returns False once sealed."""
        with self._lock:
            if self._sealed:
                return False
            self._spool_waiting_lines()
            if not self._waiting and self._append_to_spool(line):
                self.accepted += 1
                self._spool_waiting_lines()  # lines that a signal handler logged meanwhile
            elif self._added_bytes - self._confirmed_bytes + _size(line) > self._memory_bytes:
                self.dropped += 1
            else:
                self._added_bytes += _size(line)
                self._waiting.append(line)
                self.accepted += 1
            return True

    def offer(self, lines: Sequence[Line]) -> int:
        """Add the first lines, and return their number, which is zero if there is no space. The
        caller keeps the others. A signal handler must not call this."""
        with self._lock:
            if self._sealed:
                return 0
            self._spool_waiting_lines()
            count = 0 if self._waiting or self._spool is None else self._spool.append_many(lines)
            self._spooled += count
            if not count:
                for line in lines:  # The last one may exceed the limit, so that any line fits.
                    if self._added_bytes - self._confirmed_bytes >= self._memory_bytes:
                        break
                    self._added_bytes += _size(line)
                    self._waiting.append(line)
                    count += 1
            self.accepted += count
            return count

    def take(self) -> list[Line] | None:
        """Return the oldest lines, or None if the caller must try again.

        Confirm all of them before the next call.
        """
        spool = self._spool
        if spool is None:
            return self._take_from_memory()
        spooled = self._spooled
        lines = spool.read()
        self._taken_are_own = not spool.has_abandoned_lines
        if lines or (not self._waiting and spooled == self._spooled):
            return lines
        with self._try_lock() as locked:
            if not locked or spooled != self._spooled:
                return None  # older lines have reached the spool since it was read
            self._spooling = True  # a finalizer that logs now must not move the waiting lines
            try:
                return self._take_from_memory()
            finally:
                self._spooling = False

    def confirm(self, count: int) -> None:
        """Forget the first ``count`` lines that were taken."""
        if self._taken:
            self._confirmed_bytes += sum(_size(self._taken.popleft()) for _ in range(count))
        elif self._spool is not None:
            self._spool.confirm(count)
        if self._taken_are_own:
            self.confirmed += count

    def seal(self) -> None:
        """Accept no more lines."""
        with self._try_lock():
            self._sealed = True

    def save(self) -> None:
        """Move the lines in memory to the spool, as far as it has space. Call ``seal`` first."""
        self._waiting.extendleft(reversed(self._taken))
        self._taken.clear()
        self._spool_waiting_lines()

    def _take_from_memory(self) -> list[Line]:
        size = 0
        while self._waiting and size < _TAKE_BYTES:
            self._taken.append(self._waiting[0])
            size += len(self._waiting.popleft().value)
        return list(self._taken)

    def _spool_waiting_lines(self) -> None:
        if self._spool is None or self._spooling or not self._waiting:
            return
        self._spooling = True
        try:
            while self._waiting and self._spool.append(self._waiting[0]):
                self._spooled += 1
                size = _size(self._waiting.popleft())
                self._added_bytes -= size
        finally:
            self._spooling = False

    def _append_to_spool(self, line: Line) -> bool:
        if self._spool is None or self._spooling:
            return False
        self._spooling = True
        try:
            appended = self._spool.append(line)
            self._spooled += appended
            return appended
        finally:
            self._spooling = False

    @contextmanager
    def _try_lock(self) -> Iterator[bool]:
        locked = self._lock.acquire(timeout=_LOCK_WAIT_S)
        try:
            yield locked
        finally:
            if locked:
                self._lock.release()


def _size(line: Line) -> int:
    """Return the bytes that a line takes of ``memory_bytes``."""
    size = len(line.value)
    return size if size > _LINE_BYTES_MIN else _LINE_BYTES_MIN
