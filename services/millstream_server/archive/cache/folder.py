"""The files of the block cache, one for each extent.

Nothing is synced, and a new process empties the folder. So the cache needs no recovery, and keeps
no records that were deleted while the node was down.
"""

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import cast

from millstream_server.runtime.system.interfaces import Executor, Files
from millstream_server.storage.sealed.cached import CachedExtent, checksums_of

# The name of the folder, in the log directory.
CACHE_FOLDER = "archive-cache"


class CacheFolder:
    """Does the cache's disk I/O in order on one thread, so an eviction frees its space before the
    next write. Call its methods on the event loop."""

    def __init__(self, files: Files, path: str, thread: Executor) -> None:
        self._files = files
        self._path = path
        self._thread = thread
        self._written = 0
        thread.submit(partial(files.remove_tree, path), _ignore)

    async def write(self, position: int, data: memoryview) -> CachedExtent:
        """Store a downloaded range. Raises OSError."""
        self._written += 1
        return await self._run(
            partial(self._write, f"{self._path}/{self._written}", position, data)
        )

    def remove(self, extent: CachedExtent) -> None:
        """Remove an extent's file. If that fails, the next start removes it."""
        self._thread.submit(partial(self._files.remove, extent.path), _ignore)

    def _write(self, path: str, position: int, data: memoryview) -> CachedExtent:
        try:
            self._files.make_directory(self._path, private=True)
            with closing(self._files.open(path, create=True)) as file:
                file.write(0, (data,))
        except OSError:
            with suppress(OSError):
                self._files.remove(path)
            raise
        return CachedExtent(position, position + len(data), path, checksums_of(bytes(data)))

    async def _run[T](self, job: Callable[[], T]) -> T:
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def done(result: T | None, error: BaseException | None) -> None:
            if future.done():
                return
            if error is None:
                future.set_result(cast("T", result))
            else:
                future.set_exception(error)

        self._thread.submit(job, done)
        return await future


def _ignore(result: None, error: BaseException | None) -> None:
    """Ignore the outcome of a removal, because the file may be gone already."""
