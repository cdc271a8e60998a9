"""How much of what replicas copy in bulk waits for the disk at a time.

All writes of a log directory share its thread and its syncs. A broker that has to copy gigabytes
would keep that thread busy for a second at a time. Appends to partitions that are in sync again,
and take live writes, would wait for it. So bulk goes in portions that the disk takes within a
fraction of that, and partitions take turns.
"""

from collections.abc import Callable

from millstream_server.runtime.system.interfaces import Clock
from millstream_server.storage.model.appends import AppendDone
from millstream_server.storage.model.errors import StorageError

# A portion should be on the disk after this long, with what was written before it.
_GOAL_MS = 50
_PORTION_MIN = 512 * 1024
_PORTION_MAX = 16 * 1024 * 1024


class BulkWrites:
    """The portions of one log directory. A writer is identified by the function that
    makes it write."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._portion = _PORTION_MIN
        self._under_way = 0
        self._waiting: dict[Callable[[], None], None] = {}
        # Whose turn it is, while it is asked to write.
        self._called: Callable[[], None] | None = None

    def has_turn(self, write: Callable[[], None]) -> bool:
        """True if one more append may be submitted now. If not, ``write`` is called when it may,
        and has to ask again."""
        if write == self._called:
            self._called = None
            return True
        if self._under_way < self._portion and not self._waiting:
            return True
        self._waiting[write] = None
        return False

    def begun(self, size: int, done: AppendDone) -> AppendDone:
        """An append of so many bytes is submitted: what to call when it is done."""
        self._under_way += size
        began_ms = self._clock.monotonic_ms()

        def ended(synced_end_offset: int, error: StorageError | None) -> None:
            self._under_way -= size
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
        while self._waiting and self._under_way < self._portion:
            self._called = write = next(iter(self._waiting))
            del self._waiting[write]
            write()
        self._called = None
