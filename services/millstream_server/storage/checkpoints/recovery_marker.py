"""The recovery marker: the file ``mark`` in a log's folder, which the next recovery reads.

It records one of two states:

- **Truncated** (stored as ``cut``): recovery truncated the log, and this has not been reported to
  the controller yet. The next start will find nothing to truncate, but the replica must still not
  claim to be in sync (invariant 7).
- **Corrupt** (stored as ``rot``): synced data is corrupt. The next start does not read that part of
  the log, and would otherwise consider the log healthy (invariant 34).
"""

import json
from typing import NamedTuple

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.model.errors import LogDamagedError

MARKER_FILE = "mark"


class RecoveryMarker(NamedTuple):
    """The content of a recovery marker."""

    # The corruption that was found, or None if the log was only truncated.
    corruption: LogDamagedError | None


def read_marker(files: Files, folder: str) -> RecoveryMarker | None:
    """Read a log's marker, or return None if it has none. An unreadable marker counts as
    corruption. Raises OSError."""
    path = f"{folder}/{MARKER_FILE}"
    try:
        payload = read_checkpoint(files, path)
        if payload is None:
            return None
        read = json.loads(payload)
        if read["why"] == "cut":
            return RecoveryMarker(None)
        return RecoveryMarker(
            LogDamagedError(str(read["text"]), offset=int(read["offset"]), path=str(read["path"]))
        )
    except (CorruptCheckpointError, ValueError, KeyError, TypeError) as error:
        text = f"{path} cannot be read: {error}; the log may be corrupt"
        return RecoveryMarker(LogDamagedError(text, offset=0, path=path))


def mark_truncated(files: Files, folder: str) -> None:
    """Record durably that recovery is about to truncate the log. Raises OSError."""
    write_checkpoint(files, f"{folder}/{MARKER_FILE}", json.dumps({"why": "cut"}).encode())


def mark_corrupt(files: Files, folder: str, corruption: LogDamagedError) -> None:
    """Record durably that the log is corrupt. Raises OSError."""
    content = {
        "why": "rot",
        "text": str(corruption),
        "offset": corruption.offset,
        "path": corruption.path,
    }
    write_checkpoint(files, f"{folder}/{MARKER_FILE}", json.dumps(content).encode())


def remove_marker(files: Files, folder: str) -> None:
    """Remove the marker durably. Raises OSError."""
    remove_checkpoint(files, f"{folder}/{MARKER_FILE}")
