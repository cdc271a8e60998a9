"""The log lines that no broker has acknowledged yet, in order.

With an explicit spool, lines are in memory only if the spool is full or its disk fails. With a
fallback spool, they are in memory until the memory is full or ``spill`` is called. In both cases,
the oldest lines move to the spool first, which preserves the order.
"""

import threading
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import islice

from millstream.logging.line import Line
from millstream.logging.spool import Spool

_SPILL_LINES = 1000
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
        self._spools_every_line = spool is not None and not spool.is_fallback
        # Reentrant, because a signal handler or a finalizer may log in the middle of a log call.
        self._lock = threading.RLock()
        # Guards writes to the spool and removals from memory. A log call that only adds its line
        # to memory does not hold it, so the shipper can deliver while a signal interrupts the call.
        self._move_lock = threading.RLock()
        self._is_moving = False
        self._sealed = False
        self._waiting: deque[Line] = deque()
        # Lines that were taken from memory and are not confirmed yet. ``_copied`` of them are also
        # the first lines of the spool.
        self._taken: deque[Line] = deque()
        self._copied = 0
        # The memory in use is the difference of the next two counters, which have different locks.
        self._added_bytes = 0
        self._removed_bytes = 0
        self._spooled = 0
        self._taken_are_own = True
        # Counts of this process's lines.
        self.accepted = 0
        self.confirmed = 0
        self.dropped = 0

    @property
    def in_memory(self) -> int:
        """The number of lines that would be lost if the process exited now."""
        return len(self._waiting) + len(self._taken) - self._copied

    def put(self, line: Line) -> bool:
        """Add a line, or count it as dropped if there is no space. Returns False once sealed."""
        with self._lock:
            if self._sealed:
                return False
            if self._spools_every_line and self._append_to_spool(line):
                self.accepted += 1
                if self._waiting:  # a signal handler has logged meanwhile
                    self.spill()
            elif self._make_space(_size(line)):
                self._added_bytes += _size(line)
                self._waiting.append(line)
                self.accepted += 1
            elif self._append_to_spool(line):  # the taken lines leave no space for it
                self.accepted += 1
            else:
                self.dropped += 1
            return True

    def offer(self, lines: Sequence[Line]) -> int:
        """Add the first lines, and return their number, which is zero if there is no space. The
        caller keeps the others. A signal handler must not call this."""
        with self._lock:
            if self._sealed:
                return 0
            self.spill()
            with self._moving() as may_move:
                count = self._write(lines) if may_move and not self.in_memory else 0
            if not count:
                for line in lines:  # The last one may exceed the limit, so that any line fits.
                    if self._free_bytes <= 0:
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
        if lines:
            return lines
        if self._spools_every_line and not self._waiting:
            return [] if spooled == self._spooled else None
        with self._moving() as may_move:
            if not may_move or spooled != self._spooled:
                return None  # older lines have reached the spool since it was read
            if spool.is_fallback:
                spool.end_writing()  # the next read deletes the delivered lines
            return self._take_from_memory()

    def confirm(self, count: int) -> None:
        """Forget the first ``count`` lines that were taken."""
        if self._taken:
            with self._moving(timeout_s=-1):
                copies = min(count, self._copied)
                self._copied -= copies
                self._removed_bytes += sum(_size(self._taken.popleft()) for _ in range(count))
            if self._spool is not None:
                self._spool.skip(copies)
        elif self._spool is not None:
            self._spool.confirm(count)
        if self._taken_are_own:
            self.confirmed += count

    def seal(self) -> None:
        """Accept no more lines."""
        locked = self._lock.acquire(timeout=_LOCK_WAIT_S)
        self._sealed = True
        if locked:
            self._lock.release()

    def spill(self) -> None:
        """Write the lines in memory to the spool, as far as it has space, from any thread."""
        # A single line first, so that a full spool costs a log call little.
        count, remaining = 1, self.in_memory
        while remaining > 0 and (written := self._spool_oldest(count)):
            count, remaining = _SPILL_LINES, remaining - written

    @property
    def _free_bytes(self) -> int:
        return self._memory_bytes - self._added_bytes + self._removed_bytes

    def _make_space(self, size: int) -> bool:
        """Move lines to the spool until ``size`` bytes of memory are free. False if that fails."""
        count = 1
        while size > self._free_bytes:
            if not self._spool_oldest(count):
                return size <= self._free_bytes  # another thread may have moved them
            count = _SPILL_LINES
        return True

    def _take_from_memory(self) -> list[Line]:
        size = 0
        while self._waiting and size < _TAKE_BYTES:
            self._taken.append(self._waiting[0])
            size += len(self._waiting.popleft().value)
        return list(self._taken)

    def _spool_oldest(self, count: int) -> int:
        """Write up to ``count`` of the lines that are only in memory, and return their number."""
        with self._moving() as may_move:
            if not may_move:
                return 0
            if self._copied < len(self._taken):
                written = self._write(list(islice(self._taken, self._copied, self._copied + count)))
                self._copied += written
            else:
                written = self._write(list(islice(self._waiting, count)))
                self._removed_bytes += sum(_size(self._waiting.popleft()) for _ in range(written))
            return written

    def _append_to_spool(self, line: Line) -> bool:
        """Write a new line, after all older ones."""
        if self.in_memory:
            self.spill()
        if self._spool is None or self.in_memory:
            return False
        with self._moving() as may_move:
            appended = may_move and self._spool.append(line)
            self._spooled += appended
            return appended

    def _write(self, lines: Sequence[Line]) -> int:
        count = 0 if self._spool is None else self._spool.append_many(lines)
        self._spooled += count
        return count

    @contextmanager
    def _moving(self, timeout_s: float = _LOCK_WAIT_S) -> Iterator[bool]:
        """Yield False after the timeout, and in a signal handler or finalizer that has interrupted
        another move."""
        if not self._move_lock.acquire(timeout=timeout_s):
            yield False
            return
        was_moving = self._is_moving
        try:
            self._is_moving = True
            yield not was_moving
        finally:
            self._is_moving = was_moving
            self._move_lock.release()


def _size(line: Line) -> int:
    """Return the bytes that a line takes of ``memory_bytes``."""
    size = len(line.value)
    return size if size > _LINE_BYTES_MIN else _LINE_BYTES_MIN
