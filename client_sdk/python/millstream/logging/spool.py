"""The spool: log lines on the disk, until a broker acknowledges them.

Each process appends to a folder of its own inside the configured directory. It also adopts the
folders that exited processes left for the same topic and cluster, and sends those lines first.
"""

import os
import time
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate
from operator import attrgetter
from pathlib import Path

from millstream._client.clock import Real
from millstream.logging.destination import Destination
from millstream.logging.line import Line, encode_entries, encode_entry
from millstream.logging.problem_reporter import ProblemReporter
from millstream.logging.spool_folder import (
    FOLDER_NAME,
    SpoolFolder,
    destination_of,
    file_sizes,
    is_from_version_0_2,
    is_in_use,
)

_FILE_BYTES = 1024 * 1024
_RETRY_S = 1.0
# Lines for another destination are reported when no process has sent them for this long.
_STRANDED_S = 3600.0


class Spool:
    """One thread at a time may append, while another thread scans, reads and confirms.

    Disk errors are reported to ``problems``, and never raised. A *fallback* spool gets only the
    lines that cannot be delivered. It is private to the user, and it reports no disk errors,
    because the program has not asked for it.
    """

    def __init__(
        self,
        directory: Path,
        destination: Destination,
        bytes_max: int,
        problems: ProblemReporter,
        *,
        is_fallback: bool = False,
    ) -> None:
        self.is_fallback = is_fallback
        #: The last disk error, as a message.
        self.problem = ""
        self.directory = directory
        self._destination = destination
        self.bytes_max = bytes_max
        # The newest file is never deleted, even once delivered, so it must be small relative to the
        # spool.
        self._file_bytes = min(_FILE_BYTES, bytes_max // 8)
        self._problems = problems
        # This process's folders, oldest first. A new one begins after a write has failed.
        self._own: deque[SpoolFolder] = deque()
        self._writing: SpoolFolder | None = None
        self._write_at_s = 0.0
        # Folders of exited processes with their sizes, oldest first. Only one is locked at a time,
        # because a cron job can leave more of them than a process may open.
        self._abandoned: deque[tuple[Path, int]] = deque()
        self._abandoned_bytes = 0
        self._adopted: SpoolFolder | None = None
        self._reading: SpoolFolder | None = None
        self._stranded: set[Path] = set()
        #: The number of places at which corrupt or deleted lines were skipped.
        self.gaps = 0

    @property
    def has_abandoned_lines(self) -> bool:
        """True while lines of other processes remain to be sent."""
        return self._adopted is not None or bool(self._abandoned)

    def append(self, line: Line) -> bool:
        """Write a line. Returns False if the spool is full or the disk fails."""
        return self._write(encode_entry(line), has_headers=bool(line.headers))

    def append_many(self, lines: Sequence[Line]) -> int:
        """Write the first lines with one system call, and return their number. It is zero if the
        spool is full or the disk fails."""
        entries = encode_entries(lines)
        ends = list(accumulate(map(len, entries)))
        # The last entry may exceed the size of a file, but not the free space.
        count = min(bisect_left(ends, self._file_bytes) + 1, bisect_right(ends, self._free_bytes()))
        has_headers = any(map(attrgetter("headers"), lines))
        written = count and self._write(b"".join(entries[:count]), has_headers=has_headers)
        return count if written else 0

    def _free_bytes(self) -> int:
        own_bytes = sum(folder.size for folder in tuple(self._own))
        return self.bytes_max - self._abandoned_bytes - own_bytes

    def _write(self, entries: bytes, *, has_headers: bool) -> bool:
        if len(entries) > self._free_bytes() or Real.monotonic() < self._write_at_s:
            return False
        if has_headers and self._writing is not None and not self._writing.accepts_headers:
            self.end_writing()
        folder = self._writing
        try:
            if folder is None:
                folder = self._writing = SpoolFolder.create(
                    self.directory,
                    self._destination,
                    accepts_headers=has_headers,
                    is_private=self.is_fallback,
                )
                self._own.append(folder)
            folder.append(entries, self._file_bytes)
        except (OSError, ValueError) as error:  # ValueError: the reader has closed the folder
            self.end_writing()
            self._write_at_s = Real.monotonic() + _RETRY_S
            self._report(error)
            return False
        except BaseException:  # such as KeyboardInterrupt, in the middle of an entry
            self.end_writing()
            raise
        return True

    def scan(self) -> None:
        """Look for folders that exited processes have left for this destination."""
        known = {folder.path for folder in (*tuple(self._own), self._adopted) if folder is not None}
        try:
            with os.scandir(self.directory) as entries:
                paths = [
                    Path(entry.path)
                    for entry in entries
                    if FOLDER_NAME.fullmatch(entry.name) and entry.is_dir(follow_symlinks=False)
                ]
        except FileNotFoundError:
            return
        except OSError as error:
            self._report(error)
            return
        found: list[tuple[int, Path, int]] = []
        for path in set(paths) - known:
            # Another process may remove the folder meanwhile, or it belongs to another user.
            with suppress(OSError):
                if self._is_adoptable(path):
                    size = sum(file_sizes(path).values())
                    found.append((_last_write_ns(path), path, size))
        self._abandoned = deque((path, size) for _, path, size in sorted(found))
        self._count_abandoned_bytes()

    def read(self) -> list[Line]:
        """Return the oldest undelivered lines. Confirm all of them before the next call."""
        while (folder := self._adopted or self._adopt_next()) is not None:
            lines = self._read(folder)
            if lines:
                return lines
            self._adopted = None
            _release(folder)
            self._count_abandoned_bytes()
        while self._own:
            folder = self._own[0]
            lines = self._read(folder)
            if lines is not None and (lines or not folder.is_finished):
                return lines
            _release(self._own.popleft())
        return []

    def confirm(self, count: int) -> None:
        """Record that the first ``count`` lines that were read need not be sent again."""
        assert self._reading is not None
        try:
            self._reading.confirm(count)
        except OSError as error:
            self._report(error)

    def skip(self, count: int) -> None:
        """Confirm the oldest ``count`` lines, which were delivered from memory."""
        while count and (skipped := min(count, len(self.read()))):
            self.confirm(skipped)
            count -= skipped

    def close(self) -> bool:
        """Delete delivered lines and leave the others to the next process. True if any remain."""
        self.end_writing()
        remaining = bool(self._abandoned)
        for folder in (self._adopted, *self._own):
            if folder is not None:
                remaining |= bool(self._read(folder))
                _release(folder)
        return remaining

    def end_writing(self) -> None:
        """Let ``read`` delete the current folder once it is delivered. This counts as an append."""
        folder, self._writing = self._writing, None
        if folder is not None:
            folder.end_writing()

    def _is_adoptable(self, path: Path) -> bool:
        destination = destination_of(path)
        if destination is None:
            return is_from_version_0_2(path) and not is_in_use(path)
        if destination.matches(self._destination):
            return not is_in_use(path)
        is_old = time.time() - _last_write_ns(path) / 1e9 > _STRANDED_S
        if is_old and path not in self._stranded and file_sizes(path) and not is_in_use(path):
            self._stranded.add(path)
            text = f"the lines in {path} are kept until a handler for {destination} is started"
            ship = "" if self.is_fallback else ", or `millstream ship` reads a pipe for it"
            self._problems.note("stranded", text + ship)
        return False

    def _adopt_next(self) -> SpoolFolder | None:
        while self._abandoned and self._adopted is None:
            path, _ = self._abandoned.popleft()
            try:
                if self._is_adoptable(path):  # another process may have adopted it since the scan
                    self._adopted = SpoolFolder.adopt(path, self._destination)
            except FileNotFoundError:
                pass
            except OSError as error:
                self._report(error)
            self._count_abandoned_bytes()
        return self._adopted

    def _count_abandoned_bytes(self) -> None:
        adopted_bytes = 0 if self._adopted is None else self._adopted.size
        self._abandoned_bytes = adopted_bytes + sum(size for _, size in self._abandoned)

    def _read(self, folder: SpoolFolder) -> list[Line] | None:
        """Return None if the disk fails. Once the folder is released, a later scan retries it."""
        self._reading = folder
        try:
            return folder.read()
        except OSError as error:
            self._report(error)
            return None
        finally:
            if folder is self._adopted:
                self._count_abandoned_bytes()
            if folder.unreadable:
                self.gaps += folder.unreadable
                folder.unreadable = 0
                self._problems.note("corrupt", f"skipped corrupt or deleted lines in {folder.path}")

    def _report(self, error: Exception) -> None:
        self.problem = f"cannot use the spool {self.directory}: {error}"
        if not self.is_fallback:
            self._problems.note("disk", self.problem)


def _release(folder: SpoolFolder) -> None:
    if folder.is_finished:
        folder.remove()
    else:
        folder.close()


def _last_write_ns(path: Path) -> int:
    """Return when a line was last written. Adopting a folder does not change this time."""
    return max((file.lstat().st_mtime_ns for file in path.glob("*.spool")), default=0)
