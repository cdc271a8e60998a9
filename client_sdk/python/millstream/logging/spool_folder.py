"""The spooled lines of one process. This is the only module that changes files in a spool.

::

    PID-RANDOM/
        millstream-spool.json   marks the folder as ours, and names the topic and the cluster
        lock                    locked by the process that uses the folder
        delivered               file number and offset of the first undelivered line, as two uint64
        1000000001.spool        lines in order, in the format of the module ``line``

Version 0.2.0 wrote only ``lock`` and the numbered files. Other files are never changed or deleted,
and symbolic links are never followed.
"""

import os
import re
import struct
import sys
from collections import deque
from contextlib import suppress
from io import FileIO
from itertools import repeat, takewhile
from operator import add, not_
from pathlib import Path
from typing import Self, cast
from uuid import uuid4

from millstream._client.fork import watch_forks
from millstream.logging.destination import Destination
from millstream.logging.line import Line, decode_entries

if sys.platform == "win32":
    import msvcrt
else:
    import fcntl

FOLDER_NAME = re.compile(r"[0-9]+-[0-9a-f]{8}")
_FILE_NAME = re.compile(r"([1-9][0-9]{8,9})\.spool")
_MARKER, _LOCK, _DELIVERED = "millstream-spool.json", "lock", "delivered"
_FIRST_NUMBER = 1_000_000_001
_POSITION = struct.Struct("<QQ")
# O_NONBLOCK keeps a named pipe from blocking the open.
_OPEN_FLAGS = getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)


def destination_of(path: Path) -> Destination | None:
    """Return the destination of a marked folder, or None if it has no marker."""
    try:
        with _open(path / _MARKER, "r") as marker:
            return Destination.from_json(marker.readall())
    except FileNotFoundError:
        return None


def is_from_version_0_2(path: Path) -> bool:
    """True for a folder with a lock file, no marker, and a line with a correct checksum."""
    if os.path.lexists(path / _MARKER) or not (path / _LOCK).is_file():
        return False
    for number in file_sizes(path):
        with _open(_file_path(path, number), "r") as file:
            lines, _ = decode_entries(file.readall())
            if any(lines):
                return True
    return False


def file_sizes(path: Path) -> dict[int, int]:
    """Return the sizes of the spool files in a folder by number, in order."""
    with os.scandir(path) as entries:
        sizes = {
            int(name[1]): entry.stat().st_size
            for entry in entries
            if (name := _FILE_NAME.fullmatch(entry.name)) and entry.is_file(follow_symlinks=False)
        }
    return dict(sorted(sizes.items()))


def is_in_use(path: Path) -> bool:
    """True if a running process has locked the folder."""
    try:
        with _open(path / _LOCK, "r+") as lock:
            return not _try_lock(lock)
    except FileNotFoundError:
        return False


class SpoolFolder:
    """A locked folder. One thread may append while another reads. Methods raise OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        # Entries that were skipped because they are corrupt, incomplete or unreadable.
        self.unreadable = 0
        # True if lines with headers may be appended.
        self.accepts_headers = False
        self._numbers: deque[int] = deque()
        # The size of the files is the difference of the next two counters. The appending thread
        # changes the first, and the reading thread changes the second.
        self._added_bytes = 0
        self._removed_bytes = 0
        self._writable = False
        self._writer: FileIO | None = None
        self._writer_bytes = 0
        self._reader: FileIO | None = None
        self._delivered: FileIO | None = None
        # The offset of the first undelivered line in the first file.
        self._offset = 0
        # The end offsets of the lines that were read and are not confirmed yet.
        self._ends: list[int] = []
        self._lock = _open(path / _LOCK, "a")
        watch_forks(self)

    @classmethod
    def create(
        cls,
        parent: Path,
        destination: Destination,
        *,
        accepts_headers: bool,
        is_private: bool = False,
    ) -> Self:
        """Create a folder to which this process appends."""
        path = parent / f"{os.getpid()}-{uuid4().hex[:8]}"
        if is_private:
            for ancestor in reversed(path.parents):
                ancestor.mkdir(mode=0o700, exist_ok=True)
        # Log lines may be confidential. Accounts can share an explicit spool through their group.
        path.mkdir(mode=0o700 if is_private else 0o770, parents=True)
        try:
            folder = cls(path)
        except OSError:
            path.rmdir()
            raise
        try:
            # Lock it first: other processes adopt a marked folder that is not locked.
            _try_lock(folder._lock)
            folder.accepts_headers = accepts_headers
            folder._mark(destination)
        except OSError:
            folder.remove()
            raise
        folder._writable = True
        return folder

    @classmethod
    def adopt(cls, path: Path, destination: Destination) -> Self | None:
        """Lock the folder of a process that has exited. Returns None if it is in use."""
        folder = cls(path)
        try:
            if _try_lock(folder._lock):
                folder._load(destination)
                return folder
        except OSError:
            folder.close()
            raise
        folder.close()
        return None

    @property
    def size(self) -> int:
        """The size of all spool files, in bytes."""
        return self._added_bytes - self._removed_bytes

    @property
    def is_finished(self) -> bool:
        """True if all lines were delivered and no more can be appended."""
        return not self._writable and not self._numbers

    def append(self, entry: bytes, file_bytes: int) -> None:
        """Write an entry, to a new file if the current one has reached ``file_bytes``.

        The write is not buffered, so the entry survives the process. After an exception the file
        may end with part of an entry, and the caller must call ``end_writing``.
        """
        if not self._writable:
            raise OSError(f"{self.path} was closed after an error")
        if self._writer is None or self._writer_bytes >= file_bytes:
            if self._writer is not None:
                self._writer.close()
            number = self._numbers[-1] + 1 if self._numbers else _FIRST_NUMBER
            self._writer, self._writer_bytes = _open(_file_path(self.path, number), "x"), 0
            self._numbers.append(number)
        while entry:
            written = self._writer.write(entry)
            self._writer_bytes += written
            self._added_bytes += written
            entry = entry[written:]

    def end_writing(self) -> None:
        """Accept no more entries, so that the last file can be deleted once it is delivered."""
        self._writable = False
        if self._writer is not None:
            with suppress(OSError):
                self._writer.close()

    def read(self) -> list[Line]:
        """Return the next undelivered lines, and delete the files that were delivered."""
        while self._numbers:
            # Decide this before reading, because the writer may append and then roll the file.
            complete = len(self._numbers) > 1 or not self._writable
            try:
                data = self._read_first_file()
            except FileNotFoundError:
                if not complete:
                    raise
                data = b""
                self.unreadable += 1
            start = self._offset
            decoded, ends = decode_entries(data)
            corrupt = len(list(takewhile(not_, decoded)))
            if corrupt:
                self._offset = start + ends[corrupt - 1]
                self.unreadable += corrupt
            lines = cast("list[Line]", list(takewhile(bool, decoded[corrupt:])))
            self._ends = list(map(add, ends[corrupt : corrupt + len(lines)], repeat(start)))
            if lines or not complete:
                return lines
            self.unreadable += self._offset < start + len(data)
            self._remove_first_file(start + len(data))
        return []

    def confirm(self, count: int) -> None:
        """Record that the first ``count`` lines that were read need not be sent again."""
        if count:
            self._offset = self._ends[count - 1]
            del self._ends[:count]
        if self._delivered is None:
            self._delivered = _open(self.path / _DELIVERED, "w")
        self._delivered.seek(0)
        self._delivered.write(_POSITION.pack(self._numbers[0], self._offset))

    def close(self) -> None:
        """Unlock the folder, and leave its lines to another process."""
        self._writable = False
        for file in (self._writer, self._reader, self._delivered, self._lock):
            if file is not None:
                with suppress(OSError):
                    file.close()

    def on_fork(self) -> None:
        """Close the child's descriptors, which would keep the folder locked after the parent."""
        self.close()

    def remove(self) -> None:
        """Delete a folder that has no lines. It remains if it contains other files."""
        with suppress(OSError):
            (self.path / _MARKER).unlink()  # first, so that no other process adopts it
        self.close()
        with suppress(OSError):
            for name in (_DELIVERED, _LOCK):
                (self.path / name).unlink(missing_ok=True)
            self.path.rmdir()

    def _mark(self, destination: Destination) -> None:
        data = destination.to_json(has_headers=self.accepts_headers)
        with _open(self.path / _MARKER, "x") as marker:
            try:
                while data:
                    data = data[marker.write(data) :]
            except OSError:
                (self.path / _MARKER).unlink()
                raise

    def _load(self, destination: Destination) -> None:
        sizes = file_sizes(self.path)
        self._numbers.extend(sizes)
        self._added_bytes = sum(sizes.values())
        if sizes and destination_of(self.path) is None:
            self._mark(destination)
        with suppress(FileNotFoundError, struct.error), _open(self.path / _DELIVERED, "r") as file:
            number, offset = _POSITION.unpack(file.readall())
            if sizes and number == self._numbers[0] and offset <= sizes[number]:
                self._offset = offset

    def _read_first_file(self) -> bytes:
        if self._reader is None:
            self._reader = _open(_file_path(self.path, self._numbers[0]), "r")
        self._reader.seek(self._offset)
        return self._reader.readall()

    def _remove_first_file(self, size: int) -> None:
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.close()
        _file_path(self.path, self._numbers[0]).unlink(missing_ok=True)
        self._numbers.popleft()
        self._removed_bytes += size
        self._offset = 0


def _file_path(folder: Path, number: int) -> Path:
    return folder / f"{number}.spool"


def _open(path: Path, mode: str) -> FileIO:
    """Open a file. A new one is as private as its folder."""
    bits = path.parent.stat().st_mode & 0o666
    return FileIO(path, mode, opener=lambda name, flags: os.open(name, flags | _OPEN_FLAGS, bits))


def _try_lock(file: FileIO) -> bool:
    try:
        if sys.platform == "win32":
            msvcrt.locking(file.fileno(), msvcrt.LK_NBLCK, 1)
        else:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError, PermissionError:
        return False
    return True
