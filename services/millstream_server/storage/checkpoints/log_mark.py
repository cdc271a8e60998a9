"""The mark of a log: a checkpoint in its folder that tells the next start what happened to it.

- **cut**: recovery cut the tail of the log, and the controller does not know it yet. The next start
  finds nothing to cut, but the replica still cannot claim to be in sync (invariant 7).
- **rot**: synced data is damaged. The next start does not read that part of the log, and would
  otherwise treat the log as healthy (invariant 34).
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

MARK_FILE = "mark"


class LogMark(NamedTuple):
    """The content of a mark."""

    # The damage; None if only a tail was cut.
    rot: LogDamagedError | None


def read_mark(files: Files, folder: str) -> LogMark | None:
    """The mark of a log; None if it has none. An unreadable mark counts as damage. Raises
    OSError."""
    path = f"{folder}/{MARK_FILE}"
    try:
        payload = read_checkpoint(files, path)
        if payload is None:
            return None
        read = json.loads(payload)
        if read["why"] == "cut":
            return LogMark(None)
        return LogMark(
            LogDamagedError(str(read["text"]), offset=int(read["offset"]), path=str(read["path"]))
        )
    except (CorruptCheckpointError, ValueError, KeyError, TypeError) as error:
        text = f"{path} cannot be read: {error}; the log may be damaged"
        return LogMark(LogDamagedError(text, offset=0, path=path))


def mark_cut(files: Files, folder: str) -> None:
    """Save durably that a tail is about to be cut. Raises OSError."""
    write_checkpoint(files, f"{folder}/{MARK_FILE}", json.dumps({"why": "cut"}).encode())


def mark_rot(files: Files, folder: str, rot: LogDamagedError) -> None:
    """Save durably that the log is damaged. Raises OSError."""
    content = {"why": "rot", "text": str(rot), "offset": rot.offset, "path": rot.path}
    write_checkpoint(files, f"{folder}/{MARK_FILE}", json.dumps(content).encode())


def remove_mark(files: Files, folder: str) -> None:
    """Remove the mark durably. Raises OSError."""
    remove_checkpoint(files, f"{folder}/{MARK_FILE}")
