"""Files that record every operation at which a crash could happen, and crash at a chosen one.

The list of operations comes from a real run of the code, so it needs no manual maintenance.
"""

import os.path
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum
from random import Random
from types import FrameType

from tests.fakes.crash_files import CrashFile, CrashFiles


class Loss(Enum):
    """The effect of a crash on unsynced data."""

    #: kill -9: the page cache survives.
    NOTHING = "nothing"
    #: A power failure loses all unsynced data.
    ALL = "all"
    #: The beginning of each file had been written back.
    PART = "part"
    #: Pages, renames and removals had been written back in any order.
    TORN = "torn"


@dataclass(frozen=True, slots=True, order=True)
class Operation:
    """One kind of operation: its name, its file, and the function that requested it."""

    what: str
    file: str
    by: str

    def __str__(self) -> str:
        return f"{self.what} {self.file} by {self.by}"


@dataclass
class Trace:
    """All operations of one node, across its restarts."""

    operations: list[Operation] = field(default_factory=list)
    #: Position in ``operations`` at which the node crashes next.
    crash_at: int | None = None
    #: Positions at which the node has crashed.
    crashes: list[int] = field(default_factory=list)
    #: The (operation, file) pairs whose syncs are skipped. Tests use this to plant a bug.
    skipped: frozenset[tuple[str, str]] = frozenset()

    def note(self, operation: Operation) -> bool:
        """Record an operation. Return True if the crash happens during it."""
        position = len(self.operations)
        self.operations.append(operation)
        if position != self.crash_at:
            return False
        self.crashes.append(position)
        return True


class _TracedFile(CrashFile):
    def __init__(self, files: "TracedFiles", file: CrashFile, name: str) -> None:
        super().__init__(files, file._inode)
        self._traced, self._name = files, name

    def write(self, position: int, buffers: Sequence[bytes | memoryview]) -> None:
        self._traced.touched = self._name
        super().write(position, buffers)

    def truncate(self, size: int) -> None:
        self._traced.touched = self._name
        super().truncate(size)

    def sync(self) -> None:
        self._traced.touched = self._name
        if not self._traced.skips("sync"):
            super().sync()


class TracedFiles(CrashFiles):
    """``CrashFiles`` with a trace. ``next_life`` returns the files after a restart."""

    def __init__(self, trace: Trace) -> None:
        super().__init__()
        self.trace = trace
        #: The file or directory of the operation in progress.
        self.touched = ""
        #: If true, the next write crashes. That crash is scripted, and is not a traced crash point.
        self.crash_in_write = False

    def operation(self, name: str) -> bool:
        """Record an operation, and return True from the crash on."""
        if not self.crashed:
            crash = self.trace.note(Operation(name, self.touched, _caller()))
            self.crashed = crash or (self.crash_in_write and name == "write")
        return self.crashed

    def skips(self, what: str) -> bool:
        """Return True if a test has disabled this operation."""
        return (what, self.touched) in self.trace.skipped

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> CrashFile:
        file = super().open(path, create=create, read_only=read_only)
        return _TracedFile(self, file, os.path.basename(path))

    def rename(self, source: str, target: str) -> None:
        self.touched = os.path.basename(target)
        super().rename(source, target)

    def remove(self, path: str) -> None:
        self.touched = os.path.basename(path)
        super().remove(path)

    def sync_directory(self, path: str) -> None:
        self.touched = path + "/" if path != "/" else path
        if not self.skips("sync_directory"):
            super().sync_directory(path)

    def next_life(self, loss: Loss, chance: Random) -> "TracedFiles":
        """Return the files that the node finds after a crash with this kind of loss."""
        if loss is Loss.NOTHING:
            found = self.after_kill()
        elif loss is Loss.TORN:
            found = self.after_power_loss(chance)
        elif loss is Loss.ALL:
            found = self.after_power_loss()
        else:
            found = self._after_write_back(chance)
        files = TracedFiles(self.trace)
        files._entries = found._entries
        files._durable_entries = found._durable_entries
        files._directories = found._directories
        return files

    def _after_write_back(self, chance: Random) -> CrashFiles:
        for inode in {id(one): one for one in self._every_inode()}.values():
            if inode.dirty:
                written = chance.randrange(len(inode.cached) + 1)
                inode.durable = bytes(inode.cached[:written]) + inode.durable[written:]
        return self.after_power_loss()

    def _every_inode(self) -> list:
        return [*self._entries.values(), *self._durable_entries.values()]


def _caller() -> str:
    """Return the production function that requested the operation, skipping ``checked_file``."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if module.startswith("millstream_raft.") and not module.endswith(".checked_file"):
            return f"{module.rpartition('.')[2]}.{frame.f_code.co_qualname}"
        frame = frame.f_back
    return "nobody"
