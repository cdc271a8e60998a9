"""The production implementations of the protocols in ``interfaces.py``."""

import contextlib
import fcntl
import os
import queue
import shutil
import sys
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from millstream_metadata.clock.timeline import Timeline
from millstream_server.runtime.system.interfaces import DirectoryLock, File, run_in_turn
from millstream_server.runtime.system.platform import (
    SESSION_CLOCK,
    WRITE_BUFFERS_MAX,
    drop_cached_pages,
    preallocate,
    read_boot_id,
    schedule_as_batch,
    sync_all,
    sync_data,
)

if TYPE_CHECKING:  # Workers need only the files, and start sooner without this module.
    import asyncio

# Unit of ``st_blocks``; does not depend on the block size of the file system.
_STAT_BLOCK_BYTES = 512


class SystemClock:
    """The machine's clocks.

    Monotonic time continues while the machine is suspended, whereas Python's own monotonic clock
    stops. With that clock, a leader on a laptop or virtual machine would wake up, consider a
    long-expired session valid, and serve requests although another leader has been elected.
    """

    def __init__(self) -> None:
        self.boot_id = read_boot_id()

    def monotonic_ms(self) -> int:
        """Return the time of a clock that also runs while the machine is suspended."""
        return time.clock_gettime_ns(SESSION_CLOCK) // 1_000_000

    def wall_ms(self) -> int:
        """Return the milliseconds since 1970."""
        return time.time_ns() // 1_000_000

    def elapsed_ms(self) -> int:
        """Return the monotonic time."""
        return time.clock_gettime_ns(SESSION_CLOCK) // 1_000_000

    def timeline(self) -> Timeline:
        """Return the wall time. A machine knows no jumps."""
        return Timeline(self.wall_ms())


class SystemFile:
    """A file descriptor."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def read(self, position: int, length: int) -> bytes:
        """Read ``length`` bytes, or up to the end of the file. A short read is continued."""
        data = os.pread(self._descriptor, length, position)
        if len(data) == length or not data:
            return data
        pieces = [data]
        done = len(data)
        while done < length and (
            data := os.pread(self._descriptor, length - done, position + done)
        ):
            pieces.append(data)
            done += len(data)
        return b"".join(pieces)

    def write(self, position: int, buffers: Sequence[bytes | memoryview]) -> None:
        """Write all buffers at a position. A short write is continued."""
        if len(buffers) == 1:
            done, total = os.pwrite(self._descriptor, buffers[0], position), len(buffers[0])
        else:
            done = os.pwritev(self._descriptor, buffers[:WRITE_BUFFERS_MAX], position)
            total = sum(map(len, buffers))
        if done < total:  # after a short write, the next write continues or raises the error
            rest = memoryview(b"".join(buffers))
            while done < total:
                done += os.pwrite(self._descriptor, rest[done:], position + done)

    def truncate(self, size: int) -> None:
        """Truncate the file to ``size`` bytes."""
        os.ftruncate(self._descriptor, size)

    def size(self) -> int:
        """Return the length of the file."""
        return os.fstat(self._descriptor).st_size

    def sync(self) -> None:
        """Flush the data and the size to the disk."""
        sync_data(self._descriptor)

    def allocate(self, position: int, length: int) -> None:
        """Reserve blocks without changing the size, if the file system supports that."""
        preallocate(self._descriptor, position, length)

    def reserved(self) -> int:
        """Return the size of the blocks that are allocated after the end of the file."""
        found = os.fstat(self._descriptor)
        blocks = -(-found.st_size // found.st_blksize)  # rounded up: the last one may be partial
        return max(0, found.st_blocks * _STAT_BLOCK_BYTES - blocks * found.st_blksize)

    def drop_cache(self) -> None:
        """Drop the file's clean pages from the page cache."""
        drop_cached_pages(self._descriptor)

    def close(self) -> None:
        """Finish the submitted jobs, and stop the thread."""
        if self._descriptor >= 0:
            descriptor, self._descriptor = self._descriptor, -1
            os.close(descriptor)


class _SystemLock:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def release(self) -> None:
        if self._descriptor >= 0:
            descriptor, self._descriptor = self._descriptor, -1
            os.close(descriptor)


class SystemFiles:
    """The machine's file system."""

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> File:
        """Open a file that child processes do not inherit."""
        flags = os.O_RDONLY if read_only else os.O_RDWR
        return SystemFile(
            os.open(path, flags | os.O_CLOEXEC | (os.O_CREAT if create else 0), 0o644)
        )

    def exists(self, path: str) -> bool:
        """Return True if the path exists. Unlike ``os.path.exists``, this raises the errors of a
        failing disk."""
        try:
            os.stat(path)
        except FileNotFoundError, NotADirectoryError:
            return False
        return True

    def list_directory(self, path: str) -> list[str]:
        """Return the sorted names in a directory."""
        return sorted(os.listdir(path))

    def make_directory(self, path: str, *, private: bool = False) -> None:
        """Create a directory and its parents, unless they exist."""
        os.makedirs(path, 0o700 if private else 0o777, exist_ok=True)

    def rename(self, source: str, target: str) -> None:
        """Rename atomically, replacing an existing file."""
        os.replace(source, target)

    def remove(self, path: str) -> None:
        """Remove a file."""
        os.remove(path)

    def remove_tree(self, path: str) -> None:
        """Remove a directory with everything in it."""
        shutil.rmtree(path)

    def sync_directory(self, path: str) -> None:
        """Flush a directory's entries to the disk."""
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            sync_all(descriptor)
        finally:
            os.close(descriptor)

    def disk_usage(self, path: str) -> tuple[int, int]:
        """Return the total and the free bytes of the path's file system."""
        usage = shutil.disk_usage(path)
        return usage.total, usage.free

    def lock_directory(self, path: str) -> DirectoryLock:
        """Lock a directory with ``flock``. Raises BlockingIOError if it is locked already."""
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BaseException:
            os.close(descriptor)
            raise
        return _SystemLock(descriptor)


def let_threads_run() -> None:
    """Release the GIL for long enough that every thread that is waiting for it can run."""
    time.sleep(4 * sys.getswitchinterval())


class ThreadTeam:
    """A ``RunAll`` with threads. Sixteen concurrent syncs of different files cost the disk little
    more than one, because the file system commits their changes together."""

    def __init__(self, name: str, threads: int = 16) -> None:
        # The futures of a `ThreadPoolExecutor` would cost more CPU time than the syncs.
        self._name = name
        self._threads_max = threads
        self._threads: list[threading.Thread] = []
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()

    def __call__(self, jobs: Sequence[Callable[[], None]]) -> None:
        """Run the jobs in parallel and wait for all of them. Then raise the first job's error, if
        any failed. The calling thread runs the first job."""
        if len(jobs) < 2:
            run_in_turn(jobs)
            return
        errors: dict[int, BaseException] = {}
        finished: queue.SimpleQueue[int] = queue.SimpleQueue()

        def run(number: int) -> None:
            try:
                jobs[number]()
            except BaseException as error:  # noqa: BLE001 - raised in the calling thread
                errors[number] = error
            finished.put(number)

        while len(self._threads) < min(len(jobs) - 1, self._threads_max):
            name = f"{self._name}_{len(self._threads)}"
            thread = threading.Thread(target=self._serve, name=name, daemon=True)
            thread.start()
            self._threads.append(thread)
        for number in range(1, len(jobs)):
            self._jobs.put(partial(run, number))
        run(0)
        for _ in jobs:
            finished.get()
        if errors:
            raise errors[min(errors)]

    def close(self) -> None:
        """Stop the threads."""
        threads, self._threads = self._threads, []
        for _ in threads:
            self._jobs.put(None)
        for thread in threads:
            thread.join()

    def _serve(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()
            del job  # an idle thread must not keep the last round


class ThreadExecutor:
    """One thread that runs jobs in order and hands the results to an event loop."""

    def __init__(
        self, name: str, loop: "asyncio.AbstractEventLoop", *, is_bulk: bool = False
    ) -> None:
        """A thread for bulk work does not interrupt the event loop when it receives a job. It keeps
        its priority, because it could otherwise be starved while it holds the GIL."""
        self._loop = loop
        self._is_bulk = is_bulk
        self._jobs: queue.SimpleQueue[tuple[Callable[[], Any], Callable[..., None]] | None] = (
            queue.SimpleQueue()
        )
        self._pending = 0
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit[T](
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """Queue a job for the thread. ``done`` is called on the event loop."""
        self._pending += 1
        self._jobs.put((job, done))

    def post(self, callback: Callable[[], None]) -> None:
        """Schedule a callback on the event loop, unless the loop is closed."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(callback)

    def pending(self) -> int:
        """The number of submitted jobs that have not finished."""
        return self._pending

    def close(self) -> None:
        """Finish the submitted jobs, and stop the thread."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        if self._is_bulk:
            with contextlib.suppress(OSError):
                schedule_as_batch(threading.get_native_id())
        while (item := self._jobs.get()) is not None:
            job, done = item
            result, error = None, None
            try:
                result = job()
            except BaseException as caught:  # noqa: BLE001 - passed to the callback
                error = caught
            try:
                self._loop.call_soon_threadsafe(self._deliver, done, result, error)
            except RuntimeError:  # the loop is closed
                return
            del item, job, done, result, error  # an idle thread must not keep the last request

    def _deliver(self, done: Callable[..., None], result: Any, error: BaseException | None) -> None:
        self._pending -= 1
        done(result, error)
