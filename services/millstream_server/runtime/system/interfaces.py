"""Protocols for everything outside the process: the clock, files and the executor. The simulator
replaces all of them.

The production implementations are in ``production.py``. Services receive them as arguments and must
not bypass them.
"""

from collections.abc import Callable, Sequence
from typing import Protocol

from millstream_metadata.clock.timeline import Timeline


class Clock(Protocol):
    """The clocks. Monotonic time is for sessions, leases and replica lag. Wall time is for the
    timestamps of records (invariant 36, clocks)."""

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary point in time. Never decreases, and includes the time
        during which the machine is suspended."""

    def wall_ms(self) -> int:
        """Milliseconds since 1970 UTC; may jump."""

    def timeline(self) -> Timeline:
        """Wall time with the jumps that this clock knows. Every rule that deletes or expires
        something by its age must use this."""


class MachineClock(Clock, Protocol):
    """The clocks of one machine, from which the cluster derives its time."""

    @property
    def boot_id(self) -> str:
        """Identifies the origin of ``elapsed_ms``."""

    def elapsed_ms(self) -> int:
        """Monotonic time, plus any time that a test has skipped."""


class File(Protocol):
    """An open file. All positions and lengths are bytes. Every method may raise OSError."""

    def read(self, position: int, length: int) -> bytes:
        """Read up to ``length`` bytes; fewer only at the end of the file."""

    def write(self, position: int, buffers: Sequence[bytes | memoryview]) -> None:
        """Write the buffers one after another, all of them. After an OSError any prefix may have
        been written."""

    def truncate(self, size: int) -> None:
        """Truncate the file to ``size`` bytes."""

    def size(self) -> int:
        """Length of the file."""

    def sync(self) -> None:
        """fdatasync: on return, data and size are on the disk. After an OSError nothing may be
        assumed (ATC'20)."""

    def allocate(self, position: int, length: int) -> None:
        """Reserve blocks without changing the size (FALLOC_FL_KEEP_SIZE). Does nothing where that
        is not supported."""

    def reserved(self) -> int:
        """Size of the blocks that are reserved after the end of the file."""

    def drop_cache(self) -> None:
        """Drop clean pages from the page cache, so that the next read comes from the disk
        (FADV_DONTNEED)."""

    def close(self) -> None:
        """Close the file; closing twice is allowed."""


class DirectoryLock(Protocol):
    """A held lock on a directory."""

    def release(self) -> None:
        """Release the lock. It is also released when the process exits."""


class Files(Protocol):
    """A file system. Paths are strings. Every method may raise OSError."""

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> File:
        """Open a file for reading and writing. With ``create``, a missing file is created."""

    def exists(self, path: str) -> bool:
        """True if a file or directory has this path. Raises OSError if the disk fails, because the
        result is then unknown."""

    def list_directory(self, path: str) -> list[str]:
        """Names in a directory, sorted."""

    def make_directory(self, path: str, *, private: bool = False) -> None:
        """Create a directory and its parents; no error if it exists. Each one is durable when its
        parent is synced: see ``folders.py``. Only its owner can enter a new ``private`` one."""

    def rename(self, source: str, target: str) -> None:
        """Rename atomically, replacing an existing file. Durable after ``sync_directory``."""

    def remove(self, path: str) -> None:
        """Remove a file."""

    def remove_tree(self, path: str) -> None:
        """Remove a directory with everything in it."""

    def sync_directory(self, path: str) -> None:
        """fsync a directory: on return, its entries are on the disk."""

    def disk_usage(self, path: str) -> tuple[int, int]:
        """(total, free) bytes of the file system that holds the path."""

    def lock_directory(self, path: str) -> DirectoryLock:
        """Lock a directory for this process. Raises BlockingIOError if another process holds it."""


# Runs jobs that block on disk I/O, possibly in parallel. It returns when no job is running any
# more, and raises the error of the first job that failed.
RunAll = Callable[[Sequence[Callable[[], None]]], None]


def run_in_turn(jobs: Sequence[Callable[[], None]]) -> None:
    """A ``RunAll`` that runs one job after another."""
    for job in jobs:
        job()


class Executor(Protocol):
    """Runs blocking jobs outside the event loop, one after another, in the order of submission."""

    def submit[T](
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """Run ``job``, then call ``done(result, error)`` on the event loop. Exactly one of the two
        is not None, unless the job returned None."""

    def post(self, callback: Callable[[], None]) -> None:
        """Run a callback on the event loop as soon as possible, and before the job's ``done``. To
        be called from inside a job, to report progress."""

    def pending(self) -> int:
        """Number of jobs that were submitted and are not finished."""

    def close(self) -> None:
        """Finish the jobs submitted so far, then stop."""
