"""The object store of ``file://`` URLs: a folder on a second disk or a network share.

obstore's local store cannot notice an unmounted share, and creates missing parent folders. Here,
each request opens the root, checks it, and works relative to that descriptor, so that an unmount
cannot redirect the request to the disk below the mount point.

To write ``a/b/c``, a thread fills and syncs a locked file in ``.uploading``, creates ``a/b``,
renames the file, and syncs all folders above it. A deletion also removes the folders that it has
emptied, because a bucket has no empty folders either.
"""

import contextlib
import errno
import fcntl
import os
import posixpath
import re
import secrets
import stat
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from functools import partial
from itertools import accumulate

from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.interface import ListedObject, ObjectStore
from millstream_server.archive.store.source import SourceReadError, UploadSource
from millstream_server.archive.store.threads import StoreThreads
from millstream_server.runtime.system.platform import sync_all
from millstream_server.runtime.system.production import SystemFile

# Files are written here and then renamed, so that no reader sees an incomplete object. The writer
# locks its file, which shows that it is still running.
STAGING_FOLDER = ".uploading"
# The top-level folders that hold no objects: the staging folder, and those of file systems and
# file servers (.snapshot, #recycle, @eaDir), which often only an administrator may list.
_SYSTEM_FOLDER = re.compile(r"[.#@$].*|lost\+found|System Volume Information")
# A staged file that has not changed for this long was left by a process that crashed.
_ABANDONED_AFTER_S = 24 * 3600
_RENAME_ATTEMPTS = 10
_PAGE_KEYS = 1000
_FOLDER = os.O_RDONLY | os.O_DIRECTORY
_MISSING = (FileNotFoundError, NotADirectoryError)
_CAUSES = {
    errno.EROFS: StoreErrorCause.READ_ONLY,
    errno.EACCES: StoreErrorCause.DENIED,
    errno.EPERM: StoreErrorCause.DENIED,
    errno.ENOSPC: StoreErrorCause.FULL,
    errno.EDQUOT: StoreErrorCause.FULL,
    errno.ESTALE: StoreErrorCause.MISSING_FOLDER,
    errno.ENOTCONN: StoreErrorCause.MISSING_FOLDER,
    errno.ETIMEDOUT: StoreErrorCause.TIMEOUT,
}


class FolderStore(ObjectStore):
    """Stores each object as a file below ``path``, and never creates ``path`` itself."""

    def __init__(self, url: str, path: str, timeout_ms: int) -> None:
        super().__init__(url, timeout_ms)
        self._path = path
        # Separate pools, so that reads never wait for uploads.
        self._readers = StoreThreads("archive-read", 8)
        self._writers = StoreThreads("archive-write", 8)

    async def close(self) -> None:
        """Release the threads."""
        self._readers.close()
        self._writers.close()

    async def shares_disk_with(self, path: str) -> bool:
        """Compare the devices. The empty mount point of a share raises StoreError."""
        return await self._run(
            self._readers, lambda root: os.fstat(root).st_dev == os.stat(path).st_dev
        )

    async def remove_unfinished(self, is_abandoned: Callable[[str], bool]) -> None:
        """Remove the staged files that no running writer has locked."""
        async with self._request("delete", STAGING_FOLDER, is_counted=False):
            await self._run(self._writers, _remove_unlocked)

    async def _write(self, key: str, source: UploadSource) -> None:
        job = partial(_write, key, source, bool(self.marker_key))
        # The marker of an archive that replaces a lost one is written to an empty folder.
        is_marker = posixpath.basename(posixpath.dirname(key)) == "markers"
        try:
            await self._run(self._writers, job, needs_marker=not is_marker)
        except SourceReadError as error:
            raise error.os_error from None

    async def _read(self, key: str) -> bytes:
        return await self._use_object(key, lambda file: file.read(0, file.size()))

    async def _read_range(self, key: str, position: int, length: int) -> memoryview:
        return memoryview(await self._use_object(key, lambda file: file.read(position, length)))

    async def _size(self, key: str) -> int:
        return await self._use_object(key, SystemFile.size)

    async def _pages(self, folder: str, start_after: str) -> AsyncIterator[list[ListedObject]]:
        pending = [folder]
        while pending:
            current = pending.pop()
            folders, keys = await self._run(self._readers, partial(_scan, current), about=current)
            pending += folders
            keys = [key for key in keys if key > start_after]
            for start in range(0, len(keys), _PAGE_KEYS):
                page = keys[start : start + _PAGE_KEYS]
                yield await self._run(self._readers, partial(_describe, page), about=current)

    async def _folders(self, folder: str) -> list[str]:
        folders, _ = await self._run(self._readers, partial(_scan, folder))
        return [posixpath.basename(path) for path in folders]

    async def _delete(self, keys: Sequence[str]) -> dict[str, StoreError]:
        cancelled = threading.Event()
        try:
            return await self._run(self._writers, partial(_delete, keys, cancelled))
        finally:
            cancelled.set()

    async def _use_object[T](self, key: str, use: Callable[[SystemFile], T]) -> T:
        def job(root: int) -> T:
            with contextlib.suppress(*_MISSING), _opened(key, os.O_RDONLY, root) as descriptor:
                if stat.S_ISREG(os.fstat(descriptor).st_mode):
                    return use(SystemFile(descriptor))
            raise MissingObjectError

        return await self._run(self._readers, job, needs_marker=key != self.marker_key, about=key)

    async def _run[T](
        self,
        threads: StoreThreads,
        job: Callable[[int], T],
        *,
        needs_marker: bool = True,
        about: str = "",
    ) -> T:
        """Call ``job`` on a thread with the descriptor of the root. A read needs no marker if the
        path that it is ``about`` exists, because it then cannot mistake an unmount for a loss."""
        proofs = [path for path in (self.marker_key, about) if path]

        def run() -> T:
            try:
                with self._root() as root:
                    if needs_marker and self.marker_key and not _describe(proofs, root):
                        raise StoreError(
                            StoreErrorCause.WRONG_ARCHIVE,
                            f"the folder lacks the marker {self.marker_key}",
                        )
                    return job(root)
            except OSError as error:
                raise _store_error(error) from None

        return await threads.run(run)

    @contextlib.contextmanager
    def _root(self) -> Iterator[int]:
        with contextlib.ExitStack() as stack:
            try:
                root = stack.enter_context(_opened(self._path, _FOLDER, None))
            except _MISSING:
                raise StoreError(
                    StoreErrorCause.MISSING_FOLDER, f"there is no folder {self._path}"
                ) from None
            yield root


def _store_error(error: OSError) -> StoreError:
    return StoreError(
        _CAUSES.get(error.errno or 0, StoreErrorCause.FAILED), error.strerror or str(error)
    )


@contextlib.contextmanager
def _opened(path: str, flags: int, root: int | None) -> Iterator[int]:
    descriptor = os.open(path or ".", flags, 0o666, dir_fd=root)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _parents(key: str) -> list[str]:
    """Return the folders between the root and an object, beginning with the outermost."""
    return list(accumulate(key.split("/")[:-1], posixpath.join))


def _create_folder(folder: str, root: int) -> None:
    with contextlib.suppress(FileExistsError):
        os.mkdir(folder, dir_fd=root)


def _sync_folder(folder: str, root: int) -> None:
    with _opened(folder, _FOLDER, root) as descriptor:
        try:
            sync_all(descriptor)
        except OSError as error:
            # Some network file systems cannot sync folders, because their server does it.
            if error.errno not in (errno.EINVAL, errno.ENOTSUP):
                raise


def _next_chunk(read: Callable[[], bytes]) -> bytes:
    try:
        return read()
    except OSError as error:
        raise SourceReadError(error) from None


def _write(key: str, source: UploadSource, removes_abandoned: bool, root: int) -> None:
    _create_folder(STAGING_FOLDER, root)
    staged = f"{STAGING_FOLDER}/{secrets.token_hex(16)}"
    try:
        with _opened(staged, os.O_WRONLY | os.O_CREAT | os.O_EXCL, root) as descriptor:
            with contextlib.suppress(OSError):  # Some network file systems have no locks.
                fcntl.flock(descriptor, fcntl.LOCK_EX)
            if removes_abandoned:
                _remove_abandoned(os.fstat(descriptor).st_mtime, root)
            file = SystemFile(descriptor)
            position = 0
            read = source.reader()
            while chunk := _next_chunk(read):
                file.write(position, [chunk])
                position += len(chunk)
            sync_all(descriptor)
            file.drop_cache()
            _rename(staged, key, root)
    except BaseException:
        with contextlib.suppress(OSError):
            os.unlink(staged, dir_fd=root)
        raise
    # Another writer may have created any of these folders, and not synced its parent yet.
    for folder in reversed(["", *_parents(key)]):
        _sync_folder(folder, root)


def _rename(staged: str, key: str, root: int) -> None:
    for attempts_left in reversed(range(_RENAME_ATTEMPTS)):
        try:
            for folder in _parents(key):
                _create_folder(folder, root)
            os.replace(staged, key, src_dir_fd=root, dst_dir_fd=root)
            return
        except FileNotFoundError:  # A concurrent deletion removed a folder while it was empty.
            if not attempts_left:
                raise


def _remove_abandoned(now_s: float, root: int) -> None:
    """Remove old staged files. ``now_s`` comes from the file server's clock, like their times."""
    _, keys = _scan(STAGING_FOLDER, root)
    for key in keys:
        with contextlib.suppress(OSError):
            if os.stat(key, dir_fd=root).st_mtime < now_s - _ABANDONED_AFTER_S:
                os.unlink(key, dir_fd=root)


def _remove_unlocked(root: int) -> None:
    """Remove the staged files whose writer has died. A new one is empty until it is locked."""
    _, keys = _scan(STAGING_FOLDER, root)
    for key in keys:
        with contextlib.suppress(*_MISSING), _opened(key, os.O_RDONLY, root) as descriptor:
            if os.fstat(descriptor).st_size and not _is_locked(descriptor):
                os.unlink(key, dir_fd=root)
    if keys:
        _sync_folder(STAGING_FOLDER, root)


def _is_locked(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return error.errno in (errno.EAGAIN, errno.EACCES)
    return False


def _scan(folder: str, root: int) -> tuple[list[str], list[str]]:
    """Return the paths of a folder's subfolders and of its files."""
    folders: list[str] = []
    keys: list[str] = []
    with (
        contextlib.suppress(*_MISSING),
        _opened(folder, _FOLDER, root) as descriptor,
        os.scandir(descriptor) as entries,
    ):
        for entry in entries:
            path = f"{folder}/{entry.name}" if folder else entry.name
            if entry.is_file():
                keys.append(path)
            elif entry.is_dir(follow_symlinks=False) and not _SYSTEM_FOLDER.fullmatch(path):
                folders.append(path)
    return folders, keys


def _describe(keys: Sequence[str], root: int) -> list[ListedObject]:
    """Describe the objects that exist."""
    page = []
    for key in keys:
        with contextlib.suppress(*_MISSING):
            found = os.stat(key, dir_fd=root)
            page.append(ListedObject(key, found.st_size, found.st_mtime_ns // 1_000_000))
    return page


def _delete(keys: Sequence[str], cancelled: threading.Event, root: int) -> dict[str, StoreError]:
    errors = {}
    for key in keys:
        if cancelled.is_set():
            raise StoreError(StoreErrorCause.FAILED, "the deletion was cancelled")
        try:
            with contextlib.suppress(*_MISSING):
                os.unlink(key, dir_fd=root)
        except OSError as error:
            errors[key] = _store_error(error)
    folders = {"", *(folder for key in keys for folder in _parents(key))}
    for folder in sorted(folders, reverse=True):  # A folder comes before its parent.
        if folder:
            with contextlib.suppress(OSError):  # The folder is not empty.
                os.rmdir(folder, dir_fd=root)
        with contextlib.suppress(*_MISSING):
            _sync_folder(folder, root)
    return errors
