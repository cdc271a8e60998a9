"""The history file, which says to which history a voter's folder belongs (``own_history``).

A folder of a release up to 0.6.0 has no history file.
"""

import os.path
from collections.abc import Mapping

from google.protobuf.message import DecodeError

from millstream_protocol.v1 import raft_storage_pb2 as storage
from millstream_raft.directory_errors import DirectoryDamaged
from millstream_raft.interfaces import FailStop, Files
from millstream_raft.storage.checked_file import (
    decode_checked,
    encode_checked,
    read_from_disk,
    replace_file,
)

FILE_NAME = "history"
MAGIC = b"MSRHIST\0"


def read_history(directory: str, files: Files) -> storage.RaftHistoryFile:
    """Read a folder's history file, if it exists. Raises DirectoryDamaged, NewerFormat or
    OSError."""
    path = os.path.join(directory, FILE_NAME)
    if not files.exists(path):
        return storage.RaftHistoryFile()
    try:
        return storage.RaftHistoryFile.FromString(
            decode_checked(MAGIC, read_from_disk(files, path), path)
        )
    except DecodeError as error:
        raise DirectoryDamaged(f"{path} cannot be parsed") from error


class HistoryFile:
    """The content of the history file, in memory and on disk. Every change is durable on return."""

    def __init__(self, directory: str, files: Files, fail_stop: FailStop) -> None:
        """Load the file, if it exists. Raises DirectoryDamaged, NewerFormat or OSError."""
        self._path = os.path.join(directory, FILE_NAME)
        self._files = files
        self._fail_stop = fail_stop
        self._content = read_history(directory, files)

    @property
    def established_id(self) -> int | None:
        """The id of the folder's history, or None while the folder is blank."""
        return self._content.established_id if self._content.HasField("established_id") else None

    @property
    def witnessed_ids(self) -> Mapping[int, int]:
        """For each candidate, the history that it last proposed while this folder was empty."""
        return self._content.witnessed_ids

    @property
    def had_old_voters(self) -> bool:
        """True if a voter of a release up to 0.6.0 has taken part in the established history."""
        return self._content.had_old_voters

    def establish(self, history_id: int, *, had_old_voters: bool = False) -> None:
        """Bind the folder to a history."""
        content = storage.RaftHistoryFile(established_id=history_id, had_old_voters=had_old_voters)
        if content != self._content:
            self._replace(content)

    def witness(self, candidate_id: int, history_id: int) -> None:
        """Store that a candidate has proposed to begin a history."""
        witnessed = {**self.witnessed_ids, candidate_id: history_id}
        self._replace(storage.RaftHistoryFile(witnessed_ids=witnessed))

    def _replace(self, content: storage.RaftHistoryFile) -> None:
        data = encode_checked(MAGIC, content.SerializeToString(deterministic=True))
        try:
            replace_file(self._files, self._path, [data])
        except OSError as error:
            self._fail_stop(f"cannot store the history in {self._path}: {error}")
        self._content = content
