"""Limits the bytes that replicas which are catching up have queued for the disk.

All writes to a log directory share its thread and its syncs. A broker that has to replicate
gigabytes would keep that thread busy for a second at a time, and would delay live appends to the
partitions that are already back in the ISR. Catch-up data is therefore written in portions that
take a fraction of that time, and the partitions take turns.
"""

from collections.abc import Callable

from millstream_server.runtime.system.interfaces import Clock
from millstream_server.storage.model.appends import AppendDone
from millstream_server.storage.model.errors import StorageError

# The target time for a portion to reach the disk, including the writes queued before it.
_GOAL_MS = 50
_PORTION_MIN = 512 * 1024
_PORTION_MAX = 16 * 1024 * 1024


class BulkWrites:
    """Schedules the catch-up writes of one log directory. Each writer is identified by the callback
    that makes it write."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._portion = _PORTION_MIN
        self._in_flight_bytes = 0
        self._waiting: dict[Callable[[], None], None] = {}
        # The writer whose callback is running, and which may therefore submit one append.
        self._called: Callable[[], None] | None = None

    def has_turn(self, write: Callable[[], None]) -> bool:
        """Return True if one more append may be submitted now. Otherwise ``write`` is called later,
        and must then call this method again."""
        if write == self._called:
            self._called = None
            return True
        if self._in_flight_bytes < self._portion and not self._waiting:
            return True
        self._waiting[write] = None
        return False

    def begun(self, size: int, done: AppendDone) -> AppendDone:
        """Count a submitted append of ``size`` bytes, and return its completion callback."""
        self._in_flight_bytes += size
        began_ms = self._clock.monotonic_ms()

        def ended(synced_end_offset: int, error: StorageError | None) -> None:
            self._in_flight_bytes -= size
            self._adapt(self._clock.monotonic_ms() - began_ms)
            done(synced_end_offset, error)
            self._call_waiting()

        return ended

    def _adapt(self, took_ms: int) -> None:
        if took_ms > _GOAL_MS:
            self._portion = max(_PORTION_MIN, self._portion // 2)
        else:
            self._portion = min(_PORTION_MAX, self._portion + _PORTION_MIN // 4)

    def _call_waiting(self) -> None:
        while self._waiting and self._in_flight_bytes < self._portion:
            self._called = write = next(iter(self._waiting))
            del self._waiting[write]
            write()
        self._called = None
