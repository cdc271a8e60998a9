"""The dependencies of the consensus: a clock, files, random numbers, and a way to exit the process.

These protocols are a structural subset of the server's protocols. The server's implementations
therefore work here too, although this package does not import the server.
"""

from collections.abc import Callable, Sequence
from typing import NoReturn, Protocol


class Clock(Protocol):
    """A source of time. Elections and deadlines use only the monotonic clock (invariant 36,
    clocks)."""

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary point in time. Never decreases."""


class Random(Protocol):
    """Random numbers; ``random.Random`` is one."""

    def random(self) -> float:
        """A number in [0, 1)."""


class File(Protocol):
    """An open file. Positions and lengths are bytes. Every method may raise OSError."""

    def read(self, position: int, length: int) -> bytes:
        """Read up to ``length`` bytes; fewer only at the end of the file."""

    def write(self, position: int, buffers: Sequence[bytes | memoryview]) -> None:
        """Write all buffers from ``position`` on, one after another."""

    def truncate(self, size: int) -> None:
        """Truncate the file to ``size`` bytes."""

    def size(self) -> int:
        """Length of the file."""

    def sync(self) -> None:
        """fdatasync: on return, data and size are on the disk."""

    def drop_cache(self) -> None:
        """Drop the clean pages of the file from the page cache, so that the next read is from the
        disk."""

    def close(self) -> None:
        """Close the file; closing twice is allowed."""


class Files(Protocol):
    """A file system. Every method may raise OSError."""

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> File:
        """Open a file for reading and writing; ``create``: create it if it is missing."""

    def exists(self, path: str) -> bool:
        """True if a file or directory has this path."""

    def list_directory(self, path: str) -> list[str]:
        """Names in a directory, sorted."""

    def make_directory(self, path: str, *, private: bool = False) -> None:
        """Create a directory and its parents; no error if it exists. Only its owner can enter a
        new ``private`` directory."""

    def rename(self, source: str, target: str) -> None:
        """Rename atomically, replacing an existing file. Durable after ``sync_directory``."""

    def sync_directory(self, path: str) -> None:
        """fsync a directory: on return, its entries are on the disk."""


#: Exits the process with a reason. Called when the node can no longer take part in the quorum
#: safely: after an I/O error on the log (a failed fsync must not be retried, ATC'20), or when the
#: state machine raised an exception.
FailStop = Callable[[str], NoReturn]
