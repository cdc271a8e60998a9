"""An in-memory file system that can lose power, for testing which data survives.

It keeps two versions of the data: the page cache and the disk. ``sync`` and ``sync_directory``
write the first to the second. A crash can be injected at any numbered operation.
"""

import os.path
from collections.abc import Sequence
from random import Random


class Crash(BaseException):
    """The machine crashed. This is not an Exception, so that error handlers do not catch it."""


class _Inode:
    def __init__(self, cached: bytes = b"", durable: bytes = b"") -> None:
        self.cached = bytearray(cached)
        self.durable = bytes(durable)
        self.dirty = False


class CrashFile:
    """See ``File``."""

    def __init__(self, files: "CrashFiles", inode: _Inode) -> None:
        self._files = files
        self._inode = inode

    def read(self, position: int, length: int) -> bytes:
        return bytes(self._inode.cached[position : position + length])

    def write(self, position: int, buffers: Sequence[bytes | memoryview]) -> None:
        data = b"".join(buffers)
        inode = self._inode
        crash = self._files.operation("write")
        if crash:  # Half of the data reaches the page cache.
            data = data[: len(data) // 2]
        if position > len(inode.cached):
            inode.cached.extend(bytes(position - len(inode.cached)))
        inode.cached[position : position + len(data)] = data
        inode.dirty = True
        if crash:
            raise Crash

    def truncate(self, size: int) -> None:
        if self._files.operation("truncate"):
            raise Crash
        del self._inode.cached[size:]
        self._inode.cached.extend(bytes(max(0, size - len(self._inode.cached))))
        self._inode.dirty = True

    def size(self) -> int:
        return len(self._inode.cached)

    def sync(self) -> None:
        if self._files.operation("sync"):
            raise Crash
        if self._files.failing_syncs > 0:
            self._files.failing_syncs -= 1
            self._inode.dirty = False  # the kernel forgets that the pages were never written
            raise OSError(5, "input/output error")
        if self._inode.dirty:
            self._inode.durable = bytes(self._inode.cached)
            self._inode.dirty = False

    def allocate(self, position: int, length: int) -> None:
        pass

    def reserved(self) -> int:
        return 0

    def drop_cache(self) -> None:
        if not self._inode.dirty:
            self._inode.cached = bytearray(self._inode.durable)

    def close(self) -> None:
        pass


class CrashFiles:
    """See ``Files``."""

    def __init__(self) -> None:
        self._entries: dict[str, _Inode] = {}
        self._durable_entries: dict[str, _Inode] = {}
        #: True once the directory's own entry in its parent is on the disk.
        self._directories: dict[str, bool] = {}
        #: The names of the operations so far, and the number of operations before the crash.
        self.operations: list[str] = []
        self.crash_at: int | None = None
        self.crashed = False
        self.failing_syncs = 0
        self.full = False

    def operation(self, name: str) -> bool:
        """Count an operation. Return True if the crash happens during it."""
        if self.full and name == "write":
            raise OSError(28, "no space left on device")
        if self.crashed:
            # The library swallows the exceptions of some calls, but a crashed process must not
            # change its disk any further.
            raise Crash
        self.operations.append(name)
        if self.crash_at is not None and len(self.operations) > self.crash_at:
            self.crashed = True
        return self.crashed

    def after_power_loss(self, chance: Random | None = None) -> "CrashFiles":
        """Return the disk's content after a power failure. With ``chance``, some unsynced changes
        survive: whole files, torn files and renames."""
        files = CrashFiles()
        files._directories = {path: True for path, durable in self._directories.items() if durable}
        lost = self._directories.keys() - files._directories.keys()
        if chance is not None:
            kept = {path for path in sorted(lost) if chance.random() < 0.5}
            files._directories.update(dict.fromkeys(kept, True))
            lost -= kept
        entries = dict(self._durable_entries)
        if chance is not None:
            for path in sorted(self._entries.keys() | entries.keys()):
                if self._entries.get(path) is not entries.get(path) and chance.random() < 0.5:
                    if path in self._entries:
                        entries[path] = self._entries[path]
                    else:
                        del entries[path]
        for path, inode in entries.items():
            if os.path.dirname(path) in lost:
                continue
            data = inode.durable
            if chance is not None and inode.dirty:
                data = _torn(inode, chance)
            files._entries[path] = files._durable_entries[path] = _Inode(data, data)
        return files

    def after_kill(self) -> "CrashFiles":
        """Return the files that the next process finds after kill -9, with the whole page cache."""
        files = CrashFiles()
        files._directories = dict(self._directories)
        copies = {id(inode): _copy(inode) for inode in self._entries.values()}
        copies.update(
            (id(inode), _copy(inode))
            for inode in self._durable_entries.values()
            if id(inode) not in copies
        )
        files._entries = {path: copies[id(inode)] for path, inode in self._entries.items()}
        files._durable_entries = {
            path: copies[id(inode)] for path, inode in self._durable_entries.items()
        }
        return files

    def change(self, path: str, data: bytes) -> None:
        """Replace a file's content in the cache and on the disk, to simulate corruption."""
        self._entries[path] = self._durable_entries[path] = _Inode(data, data)

    def content(self, path: str) -> bytes:
        """Return a file's content in the page cache."""
        return bytes(self._entries[path].cached)

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> CrashFile:
        if path not in self._entries:
            if not create:
                raise FileNotFoundError(2, "no such file", path)
            self._entries[path] = _Inode()
        return CrashFile(self, self._entries[path])

    def exists(self, path: str) -> bool:
        return path in self._entries or path in self._directories

    def list_directory(self, path: str) -> list[str]:
        return sorted(
            os.path.basename(entry) for entry in self._entries if os.path.dirname(entry) == path
        )

    def make_directory(self, path: str, *, private: bool = False) -> None:
        self._directories.setdefault(path, False)

    def rename(self, source: str, target: str) -> None:
        if self.operation("rename"):
            raise Crash
        self._entries[target] = self._entries.pop(source)

    def remove(self, path: str) -> None:
        if self.operation("remove"):
            raise Crash
        del self._entries[path]

    def sync_directory(self, path: str) -> None:
        if self.operation("sync_directory"):
            raise Crash
        for inner in self._directories:
            self._directories[inner] |= os.path.dirname(inner) == path
        for name in [entry for entry in self._durable_entries if os.path.dirname(entry) == path]:
            if name not in self._entries:
                del self._durable_entries[name]
        for name, inode in self._entries.items():
            if os.path.dirname(name) == path:
                self._durable_entries[name] = inode


def _copy(inode: _Inode) -> _Inode:
    copy = _Inode(bytes(inode.cached), inode.durable)
    copy.dirty = inode.dirty
    return copy


def _torn(inode: _Inode, chance: Random, page: int = 64) -> bytes:
    """Return the content if a random subset of the unsynced pages reached the disk. The pages are
    small because the files are."""
    data = bytearray(inode.durable)
    size = chance.choice((len(inode.durable), len(inode.cached)))
    del data[size:]
    data.extend(bytes(size - len(data)))
    for start in range(0, size, page):
        fresh = inode.cached[start : min(start + page, size)]
        if chance.random() < 0.5:
            data[start : start + len(fresh)] = fresh
    return bytes(data)
