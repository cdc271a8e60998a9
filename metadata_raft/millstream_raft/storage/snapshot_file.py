"""Stores this node's snapshot file, and sends and receives snapshots in parts.

A snapshot is durable (synced and renamed, with its directory synced) before the entries that it
covers are removed from the journal. An unreadable file stops the node, because PySyncObj would only
log the error, continue with an empty state, and claim to match the leader.
"""

import os.path

from google.protobuf.message import DecodeError

from millstream_protocol.v1 import raft_pb2 as wire
from millstream_protocol.v1 import raft_storage_pb2 as storage
from millstream_raft.directory_errors import DirectoryDamaged, RaftDirectoryError
from millstream_raft.interfaces import FailStop, File, Files
from millstream_raft.membership.members import Membership, membership_from, membership_message
from millstream_raft.raft_messages import LogEntry, RaftPosition, SnapshotPart
from millstream_raft.storage.checked_file import (
    decode_checked,
    encode_checked,
    read_from_disk,
    replace_file,
)

FILE_NAME = "snapshot"
MAGIC = b"MSRSNAP\0"


class RaftSnapshot:
    """A state, the last two entries that were applied to it, and the membership at that point,
    unless that is the initial one."""

    __slots__ = ("last", "membership", "previous", "state")

    def __init__(
        self, last: LogEntry, previous: LogEntry, state: bytes, membership: Membership | None = None
    ) -> None:
        self.membership = membership
        self.last = last
        self.previous = previous
        self.state = state


def encode_snapshot(snapshot: RaftSnapshot) -> bytes:
    """Encode a snapshot file."""
    message = storage.RaftSnapshotFile(
        last=_entry_message(snapshot.last),
        previous=_entry_message(snapshot.previous),
        state=snapshot.state,
        membership=membership_message(snapshot.membership) if snapshot.membership else None,
    )
    return encode_checked(MAGIC, message.SerializeToString(deterministic=True))


def decode_snapshot(data: bytes, name: str) -> RaftSnapshot:
    """Decode a snapshot file. Raises DirectoryDamaged or NewerFormat, with ``name`` as the file
    name in the message."""
    content = decode_checked(MAGIC, data, name)
    try:
        message = storage.RaftSnapshotFile.FromString(content)
        membership = membership_from(message.membership) if message.HasField("membership") else None
    except (DecodeError, ValueError) as error:
        raise DirectoryDamaged(f"{name} cannot be parsed") from error
    last, previous = _entry(message.last), _entry(message.previous)
    if previous.index < 1 or last.index != previous.index + 1:
        raise DirectoryDamaged(
            f"the last two entries of {name} are {previous.index} and {last.index}"
        )
    return RaftSnapshot(last, previous, message.state, membership)


class SnapshotFile:
    """The newest snapshot on this node's disk."""

    def __init__(self, directory: str, files: Files, fail_stop: FailStop) -> None:
        """Read the file, if there is one. Raises DirectoryDamaged, NewerFormat or OSError."""
        self._path = os.path.join(directory, FILE_NAME)
        self._files = files
        self._fail_stop = fail_stop
        #: The last snapshot read or received, until ``take`` returns it.
        self._loaded: RaftSnapshot | None = None
        #: The last entry in the snapshot; None without a file.
        self.last: RaftPosition | None = None
        #: The membership in the snapshot; None if it has none.
        self.membership: Membership | None = None
        if files.exists(self._path):
            self._loaded = decode_snapshot(read_from_disk(files, self._path), self._path)
            self.last = RaftPosition(self._loaded.last.index, self._loaded.last.term)
            self.membership = self._loaded.membership

    def check_reaches(self, first_entry: LogEntry) -> None:
        """Raise DirectoryDamaged if entries are missing between the snapshot and the journal."""
        reached = 0 if self.last is None else self.last.index
        if first_entry.index > max(reached, 1):
            raise DirectoryDamaged(
                f"the journal begins at entry {first_entry.index}, but the snapshot {self._path} "
                f"ends at entry {reached}: the snapshot was lost or replaced by an older one"
            )

    def take(self) -> RaftSnapshot | None:
        """Return the last snapshot read or received, and drop it from memory. None if it was taken
        before."""
        taken, self._loaded = self._loaded, None
        return taken

    def write(self, snapshot: RaftSnapshot) -> None:
        """Replace the file with this snapshot. Durable on return."""
        self._replace(encode_snapshot(snapshot), snapshot)

    def install(self, data: bytes, last: RaftPosition) -> bool:
        """Replace the file with a received snapshot, and keep its content for ``take``. Returns
        False and changes nothing if the snapshot is corrupt or does not end with the entry
        ``last``."""
        try:
            snapshot = decode_snapshot(data, "received snapshot")
        except RaftDirectoryError:
            return False
        if (snapshot.last.index, snapshot.last.term) != last:
            return False
        self._replace(data, snapshot)
        self._loaded = snapshot
        return True

    def open_for_sending(self, part_bytes_max: int) -> "SnapshotSender | None":
        """Open the current file for sending. The sender continues with the same file even if a
        newer one replaces it. None without a snapshot."""
        if self.last is None:
            return None
        try:
            file = self._files.open(self._path, read_only=True)
        except OSError as error:
            self._fail_stop(f"cannot open {self._path}: {error}")
        return SnapshotSender(file, self.last, part_bytes_max)

    def _replace(self, data: bytes, snapshot: RaftSnapshot) -> None:
        try:
            replace_file(self._files, self._path, [data])
        except OSError as error:
            self._fail_stop(f"cannot write {self._path}: {error}")
        self.last = RaftPosition(snapshot.last.index, snapshot.last.term)
        self.membership = snapshot.membership


class SnapshotSender:
    """Reads a snapshot file in parts, to send it to one voter."""

    def __init__(self, file: File, last: RaftPosition, part_bytes_max: int) -> None:
        self._file = file
        self._last = last
        self._part_bytes_max = part_bytes_max
        self._size = file.size()
        self._position = 0

    def next_part(self) -> SnapshotPart:
        """Read the next part. May raise OSError."""
        position = self._position
        data = self._file.read(position, self._part_bytes_max)
        self._position += len(data)
        return SnapshotPart(self._last, position, data, self._position >= self._size)

    def close(self) -> None:
        """Close the file."""
        self._file.close()


class SnapshotAssembly:
    """Joins the received parts of a snapshot. If a part is missing or belongs to another snapshot,
    everything is dropped, and the next first part starts again."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._last: RaftPosition | None = None
        self._data = bytearray()

    def add(self, part: SnapshotPart) -> bytes | None:
        """Add a part. Returns the whole file if this was the last part, otherwise None."""
        if part.position == 0:
            self._last = part.last
            self._data = bytearray()
        expected = self._last == part.last and part.position == len(self._data)
        if not expected or len(self._data) + len(part.data) > self._bytes_max:
            self._forget()
            return None
        self._data += part.data
        if not part.complete:
            return None
        data = bytes(self._data)
        self._forget()
        return data

    def _forget(self) -> None:
        self._last = None
        self._data = bytearray()


def _entry_message(entry: LogEntry) -> wire.RaftEntry:
    return wire.RaftEntry(index=entry.index, term=entry.term, command=entry.command)


def _entry(message: wire.RaftEntry) -> LogEntry:
    return LogEntry(message.command, message.index, message.term)
