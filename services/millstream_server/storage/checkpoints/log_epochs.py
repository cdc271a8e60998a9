"""The leader epochs of every log of a directory, in one checkpoint.

One file for all logs, so that epochs that begin together (a topic is created, a broker fails) cost
one sync in total. The payload is JSON: ``{"<topic id, hex>-<partition>": [[epoch, start offset],
…], …}``. Older versions wrote a checkpoint ``leader-epochs`` in the folder of each log: that one is
read if it is newer or this one does not know the log.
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


class LogEpochs:
    """The checkpoint of all epoch histories. Any thread."""

    def __init__(self, files: Files, folder: str) -> None:
        self._files = files
        self._path = f"{folder}/{FILE_NAME}"
        # Encoded as in the file, by folder name, so that a save does not encode all of them again.
        self._histories: dict[str, str] = {}
        # True if something changed since the last save.
        self._changed = False
        # Logs that were set aside: a job that is still running must not add their epochs again.
        self._dropped: set[str] = set()
        self._lock = Lock()

    @property
    def unsaved(self) -> bool:
        """True if there are changes that are not saved yet."""
        return self._changed

    def load(self) -> None:
        """Read the checkpoint. An unreadable one counts as missing; then the epochs are rebuilt
        from the batch headers. Raises OSError."""
        try:
            payload = read_checkpoint(self._files, self._path)
            read = json.loads(payload) if payload is not None else {}
            self._histories = {name: json.dumps(history) for name, history in read.items()}
        except (CorruptCheckpointError, ValueError, AttributeError):
            self._histories = {}

    def get(self, name: str) -> EpochHistory | None:
        """The history of a log folder; None if it is not known."""
        history = self._histories.get(name)
        try:
            return None if history is None else EpochHistory.load(history.encode())
        except ValueError:
            return None

    def put(self, name: str, history: EpochHistory) -> None:
        """Change a history; ``save`` makes it durable. Does nothing after ``drop``."""
        with self._lock:
            self._put(name, history)

    def _put(self, name: str, history: EpochHistory) -> None:
        encoded = history.dump().decode()
        if name not in self._dropped and self._histories.get(name) != encoded:
            self._histories[name] = encoded
            self._changed = True

    def drop(self, name: str) -> None:
        """Forget a log; ``save`` makes it durable."""
        with self._lock:
            self._dropped.add(name)
            self._changed |= self._histories.pop(name, None) is not None

    def expect(self, name: str) -> None:
        """Accept the history of this log again after ``drop``: the log is created again."""
        with self._lock:
            self._dropped.discard(name)

    def save(self, changes: Mapping[str, EpochHistory] | None = None) -> None:
        """Make all changes durable, including ``changes``; does nothing if there are none. Raises
        OSError: then ``changes`` are not applied."""
        with self._lock:
            before = self._histories
            if changes:
                self._histories = dict(before)
                for name, history in changes.items():
                    self._put(name, history)
            if not self._changed:
                return
            entries = ",\n".join(f'"{name}": {one}' for name, one in self._histories.items())
            try:
                write_checkpoint(self._files, self._path, f"{{{entries}}}".encode())
            except OSError:
                self._histories = before
                raise
            self._changed = False
