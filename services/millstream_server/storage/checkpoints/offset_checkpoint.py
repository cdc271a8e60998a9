"""The offset checkpoint: the file ``log-points``, with each log's recovery point and start offset.

All logs of a directory share one file, so advancing the offsets of many logs needs only one sync.
The payload is JSON: ``{"<topic id, hex>-<partition>": [recovery point, log start offset], …}``.
A log with evicted records has its local log start offset as a third number.
"""

import json
from collections.abc import Callable
from threading import Lock
from typing import NamedTuple

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files

FILE_NAME = "log-points"


class CheckpointedOffsets(NamedTuple):
    """The offsets of one log that must survive a crash."""

    # All records below this offset were synced. Missing bytes below it are therefore corruption,
    # not a torn tail (invariant 34).
    recovery_point: int
    start_offset: int
    # The retained records below this offset are only in the archive.
    evicted_end: int = 0

    @property
    def local_start_offset(self) -> int:
        """The offset to which recovery expects the segments on this disk to reach back."""
        return max(self.start_offset, self.evicted_end)


class OffsetCheckpoint:
    """The recovery points and log start offsets of all logs in a directory. Thread-safe."""

    def __init__(
        self, files: Files, folder: str, before_save: Callable[[], None] = lambda: None
    ) -> None:
        """``before_save`` runs before each write. It saves the state that recovery will no longer
        rebuild once the recovery points have advanced. It may raise OSError."""
        self._before_save = before_save
        self._files = files
        self._path = f"{folder}/{FILE_NAME}"
        self._offsets: dict[str, CheckpointedOffsets] = {}
        # True if something changed since the last save.
        self._changed = False
        # Logs that were removed. A job that is still running must not add their offsets again.
        self._dropped: set[str] = set()
        self._lock = Lock()
        # True if the checkpoint exists but is unreadable. Recovery then scans every log completely.
        self.lost = False

    def load(self) -> None:
        """Read the checkpoint. Raises OSError."""
        try:
            payload = read_checkpoint(self._files, self._path)
            read = json.loads(payload) if payload is not None else {}
            self._offsets = {
                name: CheckpointedOffsets(*map(int, entry)) for name, entry in read.items()
            }
        except CorruptCheckpointError, ValueError, TypeError, AttributeError:
            self.lost = True
            self._offsets = {}

    def get(self, name: str) -> CheckpointedOffsets | None:
        """Return the offsets for a log folder, or None if they are unknown."""
        return self._offsets.get(name)

    def put(self, name: str, offsets: CheckpointedOffsets) -> None:
        """Update a log's offsets in memory. ``save`` makes them durable. Has no effect after
        ``drop``."""
        with self._lock:
            if name not in self._dropped and self._offsets.get(name) != offsets:
                self._offsets[name] = offsets
                self._changed = True

    def drop(self, name: str) -> None:
        """Remove a log's entry in memory. ``save`` makes the removal durable."""
        with self._lock:
            self._dropped.add(name)
            self._changed |= self._offsets.pop(name, None) is not None

    def expect(self, name: str) -> None:
        """Accept updates for a log again after ``drop``, because the log is being recreated."""
        with self._lock:
            self._dropped.discard(name)

    def save(self) -> None:
        """Make all updates durable. Does nothing if there are none. Raises OSError."""
        with self._lock:
            if not self._changed:
                return
            self._before_save()
            # There may be thousands of logs, and json.dumps would take five times as long.
            entries = ",\n".join(
                f'"{name}": [{point}, {start}, {evicted_end}]'
                if evicted_end > start
                else f'"{name}": [{point}, {start}]'
                for name, (point, start, evicted_end) in self._offsets.items()
            )
            write_checkpoint(self._files, self._path, f"{{{entries}}}".encode())
            self._changed = False
