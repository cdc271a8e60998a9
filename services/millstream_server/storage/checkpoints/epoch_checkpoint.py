"""The leader epoch checkpoint: the file ``log-epochs``, with the epoch history of every log.

All logs of a directory share one file, so epochs that begin together need only one sync. That
happens when a topic is created or a broker fails. The payload is JSON: ``{"<topic id,
hex>-<partition>": [[epoch, start offset], …], …}``.

Older versions wrote a file ``leader-epochs`` in each log's folder. Recovery uses that file if it
has a later epoch, or if this checkpoint has no entry for the log.
"""

import json
from collections.abc import Mapping
from threading import Lock

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.model.epochs import EpochHistory

FILE_NAME = "log-epochs"


class EpochCheckpoint:
    """The epoch histories of all logs in a directory. Thread-safe."""

    def __init__(self, files: Files, folder: str) -> None:
        self._files = files
        self._path = f"{folder}/{FILE_NAME}"
        # The encoded histories by folder name, so that a save need not encode all of them again.
        self._histories: dict[str, str] = {}
        # True if something changed since the last save.
        self._changed = False
        # Logs that were removed. A job that is still running must not add their epochs again.
        self._dropped: set[str] = set()
        self._lock = Lock()

    @property
    def unsaved(self) -> bool:
        """True if there are changes that are not saved yet."""
        return self._changed

    def load(self) -> None:
        """Read the checkpoint. An unreadable file counts as missing, and recovery then rebuilds the
        epochs from the batch headers. Raises OSError."""
        try:
            payload = read_checkpoint(self._files, self._path)
            read = json.loads(payload) if payload is not None else {}
            self._histories = {name: json.dumps(history) for name, history in read.items()}
        except CorruptCheckpointError, ValueError, AttributeError:
            self._histories = {}

    def get(self, name: str) -> EpochHistory | None:
        """Return the history for a log folder, or None if it is unknown."""
        history = self._histories.get(name)
        try:
            return None if history is None else EpochHistory.load(history.encode())
        except ValueError:
            return None

    def put(self, name: str, history: EpochHistory) -> None:
        """Update a history in memory. ``save`` makes it durable. Has no effect after ``drop``."""
        with self._lock:
            self._put(name, history)

    def _put(self, name: str, history: EpochHistory) -> None:
        encoded = history.dump().decode()
        if name not in self._dropped and self._histories.get(name) != encoded:
            self._histories[name] = encoded
            self._changed = True

    def drop(self, name: str) -> None:
        """Remove a log's entry in memory. ``save`` makes the removal durable."""
        with self._lock:
            self._dropped.add(name)
            self._changed |= self._histories.pop(name, None) is not None

    def expect(self, name: str) -> None:
        """Accept updates for a log again after ``drop``, because the log is being recreated."""
        with self._lock:
            self._dropped.discard(name)

    def save(self, changes: Mapping[str, EpochHistory] | None = None) -> None:
        """Make all updates durable, including ``changes``. Does nothing if there are none. Raises
        OSError, in which case ``changes`` are not applied."""
        with self._lock:
            before = self._histories
            if changes:
                self._histories = dict(before)
                for name, history in changes.items():
                    self._put(name, history)
            if not self._changed:
                return
            entries = ",\n".join(
                f'"{name}": {history}' for name, history in self._histories.items()
            )
            try:
                write_checkpoint(self._files, self._path, f"{{{entries}}}".encode())
            except OSError:
                self._histories = before
                raise
            self._changed = False
