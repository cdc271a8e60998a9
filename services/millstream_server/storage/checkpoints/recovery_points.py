"""Recovery point and start offset of every log of a directory, in one checkpoint.

One file for all logs, so that advancing the points of many logs costs one sync. The payload is
JSON: ``{"<topic id, hex>-<partition>": [recovery point, start offset], …}``.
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


class Points(NamedTuple):
    """The offsets of one log that must survive a crash."""

    # Everything below was synced: missing bytes there are rot, not a torn tail (invariant 34).
    recovery_point: int
    # First offset that can be read.
    start_offset: int


class LogPoints:
    """The checkpoint of the points of all logs. Any thread."""

    def __init__(
        self, files: Files, folder: str, before_save: Callable[[], None] = lambda: None
    ) -> None:
        """``before_save`` runs before each write, to save what recovery no longer finds below the
        new points. It may raise OSError."""
        self._before_save = before_save
        self._files = files
        self._path = f"{folder}/{FILE_NAME}"
        self._points: dict[str, Points] = {}
        # True if something changed since the last save.
        self._changed = False
        # Logs that were set aside: a job that is still running must not add their points again.
        self._dropped: set[str] = set()
        self._lock = Lock()
        # True if the checkpoint exists but cannot be read: then recovery scans every log fully.
        self.lost = False

    def load(self) -> None:
        """Read the checkpoint. Raises OSError."""
        try:
            payload = read_checkpoint(self._files, self._path)
            read = json.loads(payload) if payload is not None else {}
            self._points = {name: Points(*map(int, pair)) for name, pair in read.items()}
        except (CorruptCheckpointError, ValueError, TypeError, AttributeError):
            self.lost = True
            self._points = {}

    def get(self, name: str) -> Points | None:
        """Points of a log folder; None if they are not known."""
        return self._points.get(name)

    def put(self, name: str, points: Points) -> None:
        """Change the points of a log; ``save`` makes it durable. Does nothing after ``drop``."""
        with self._lock:
            if name not in self._dropped and self._points.get(name) != points:
                self._points[name] = points
                self._changed = True

    def drop(self, name: str) -> None:
        """Forget a log; ``save`` makes it durable."""
        with self._lock:
            self._dropped.add(name)
            self._changed |= self._points.pop(name, None) is not None

    def expect(self, name: str) -> None:
        """Accept points of this log again after ``drop``: the log is created again."""
        with self._lock:
            self._dropped.discard(name)

    def save(self) -> None:
        """Make all changes durable; does nothing if there are none. Raises OSError."""
        with self._lock:
            if not self._changed:
                return
            self._before_save()
            # Not with json.dumps: there may be thousands of logs, and it takes five times as long.
            entries = ",\n".join(
                f'"{name}": [{point}, {start}]' for name, (point, start) in self._points.items()
            )
            write_checkpoint(self._files, self._path, f"{{{entries}}}".encode())
            self._changed = False
