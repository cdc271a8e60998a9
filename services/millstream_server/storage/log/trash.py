"""Removes deleted files and folders in the background.

The file system frees the blocks of a removed file in one transaction, and the syncs of appends must
wait for it. That takes 0.1 to 0.2 s for a file of 256 MB on ext4. Large files are therefore
truncated in steps, and the caller of ``free_some`` pauses between the steps.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable
from threading import Lock

from millstream_server.runtime.system.interfaces import Clock, Files
from millstream_server.storage.log.segments import DELETED_SUFFIX
from millstream_server.storage.model.health import DirectoryHealth
from millstream_server.storage.model.log_key import LOG_FOLDER

# The maximum number of files and bytes that one step removes. A step takes about 20 ms.
_STEP_FILES = 64
_STEP_BYTES = 32 * 1024 * 1024
# While records arrive, a step frees as much as is appended in this time, so that it delays them
# little and yet keeps up.
_STEP_S = 0.25
_STEP_BYTES_MIN = 512 * 1024


class Trash:
    """A queue of paths to remove. Thread-safe."""

    def __init__(self, files: Files, clock: Clock, health: DirectoryHealth) -> None:
        self._files = files
        self._clock = clock
        self._health = health
        self._due: deque[str] = deque()
        # Pairs of (monotonic time after which the path may be removed, path), in insertion order.
        self._kept: deque[tuple[int, str]] = deque()
        self._lock = Lock()
        self._freeing = Lock()

    def take(self, paths: Iterable[str], keep_ms: int = 0) -> None:
        """Queue paths for removal after ``keep_ms``."""
        with self._lock:
            if keep_ms:
                until_ms = self._clock.monotonic_ms() + keep_ms
                self._kept.extend((until_ms, path) for path in paths)
            else:
                self._due.extend(paths)

    def take_now(self, paths: Collection[str]) -> None:
        """Queue paths for removal, even if they were to be kept for some time."""
        with self._lock:
            self._kept = deque(kept for kept in self._kept if kept[1] not in paths)
            self._due.extend([path for path in paths if path not in self._due])

    @property
    def has_due(self) -> bool:
        """True if paths are due for removal, so that disk space will be freed soon."""
        return bool(self._due)

    def watch_due(self) -> Callable[[], bool]:
        """Return a function that is true until the paths that are due now have been removed."""
        with self._lock:
            last = self._due[-1] if self._due else None

        def is_due() -> bool:
            with self._lock:
                return last in self._due

        return is_due

    def free_some(self, appended_bytes_per_s: float = 0) -> bool:
        """Remove a limited amount of the data that is due, and return True if more is due.

        The event loop must not call this. Raises StorageError, in which case the remaining paths
        stay queued.
        """
        step_bytes = _STEP_BYTES
        if appended_bytes_per_s:
            step_bytes = min(step_bytes, max(_STEP_BYTES_MIN, int(appended_bytes_per_s * _STEP_S)))
        with self._freeing:
            return self._free_some(step_bytes)

    def _free_some(self, bytes_left: int) -> bool:
        for _ in range(_STEP_FILES):
            path = self._next()
            if path is None or bytes_left <= 0:
                break
            try:
                bytes_left -= self._shorten_or_remove(path, bytes_left)
            except FileNotFoundError:
                self._done()
            except OSError as error:
                self._done()
                self.take([path])  # Retry it last, because the other paths may be removable.
                raise self._health.error_for("removing a deleted file", error) from error
        return self._next() is not None

    def _next(self) -> str | None:
        with self._lock:
            while self._kept and self._kept[0][0] <= self._clock.monotonic_ms():
                self._due.append(self._kept.popleft()[1])
            return self._due[0] if self._due else None

    def _done(self) -> None:
        with self._lock:
            self._due.popleft()

    def _shorten_or_remove(self, path: str, bytes_left: int) -> int:
        """Free up to ``bytes_left`` bytes of the next path. Returns how many bytes were freed."""
        if LOG_FOLDER.match(path.rsplit("/", 1)[-1]) is not None:
            inside = self._files.list_directory(path)
            if inside:
                with self._lock:
                    self._due.extendleft(f"{path}/{name}" for name in inside)
                return 0
            self._files.remove_tree(path)
            self._done()
            return 0
        file = self._files.open(path)
        try:
            size = file.size()
            # Truncate only files with the suffix. Recovery could mistake any other truncated file
            # for a segment with a torn tail.
            if size > bytes_left and DELETED_SUFFIX in path:
                file.truncate(size - bytes_left)
                return bytes_left
        finally:
            file.close()
        self._files.remove(path)
        self._done()
        return size
