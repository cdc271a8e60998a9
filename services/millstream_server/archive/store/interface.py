"""The interface of an object store, with the deadlines, checks and counters of every store."""

import asyncio
import contextlib
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial

from msgspec import Struct

from millstream.shared.backoff import Backoff
from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.source import FilePart, UploadedPart, UploadSource

TIMEOUT_MS = 20_000
# How long a request waits for a busy server. A broker soon reports the cause, and retries its work
# by itself. A command has no later attempt.
PATIENCE_MS = 10_000
COMMAND_PATIENCE_MS = 600_000
_FIRST_PAUSE_MS = 250
_PAUSE_MS_MAX = 8_000
_COLD_KEYS_MAX = 16
# A transfer's deadline grows with its size, so that a connection of this speed meets it.
SLOWEST_BYTES_PER_S = 128 * 1024
_DELETE_KEYS_MAX = 250
_VERBS = {"put": "write", "get": "read", "head": "find", "list": "list", "delete": "delete"}


class ListedObject(Struct, frozen=True):
    """An object in a listing. ``modified_ms`` comes from the store's clock."""

    key: str
    size: int
    modified_ms: int


class ObjectHistory(Struct, frozen=True):
    """An object of which a bucket has at least one version with content."""

    key: str
    # False if the latest version is a delete marker.
    is_current: bool
    # When its oldest version was replaced or deleted, or None if it has no noncurrent version.
    replaced_ms: int | None = None

    def was_replaced_by(self, time_ms: int) -> bool:
        """Some servers round times to seconds, so whole seconds are compared."""
        return self.replaced_ms is not None and self.replaced_ms // 1000 <= time_ms // 1000


class StoreCounters:
    """A store's requests by operation, and the bytes of its completed transfers."""

    def __init__(self) -> None:
        self.requests = dict.fromkeys(_VERBS, 0)
        # A missing object is not a failure of the store.
        self.failures = dict.fromkeys(_VERBS, 0)
        self.uploaded_bytes = 0
        self.downloaded_bytes = 0


class ObjectStore(ABC):
    """The objects below a URL, with keys such as ``a/b/c``.

    Every call has a deadline, can be cancelled, and raises StoreError. Writes are atomic, and
    durable on return.
    """

    #: True if this kind of store can be set up to keep the old versions of objects.
    supports_versions = False

    def __init__(self, url: str, timeout_ms: int, patience_ms: int = PATIENCE_MS) -> None:
        self.url = url
        self.counters = StoreCounters()
        # The key of an object that is known to exist. An unmounted share looks like an empty
        # folder, so a folder without this object fails all requests, except reads of what exists.
        self.marker_key = ""
        # Some keys whose latest read found the object in a cold storage class.
        self.cold_keys: set[str] = set()
        self._timeout_s = timeout_ms / 1000
        self._patience_s = patience_ms / 1000

    async def put(self, key: str, data: bytes) -> None:
        """Write a small object."""
        await self._send(key, UploadSource([data]))

    async def upload(self, key: str, parts: Sequence[bytes | FilePart]) -> list[UploadedPart]:
        """Stream the parts into one object, verify it, and return their sizes and checksums.

        Raises CorruptSourceError or OSError if a local file is at fault.
        """
        source = UploadSource(parts)
        await self._send(key, source)
        size = await self.size(key)
        if size != source.size:
            self.counters.failures["put"] += 1
            raise StoreError(
                StoreErrorCause.FAILED,
                f"{self.url}/{key} has {size} bytes after an upload of {source.size}",
            )
        return source.stored

    async def get(self, key: str) -> bytes:
        """Read a small object."""
        data = await self._perform("get", key, partial(self._read, key))
        self.counters.downloaded_bytes += len(data)
        return data

    async def get_range(self, key: str, position: int, length: int) -> memoryview:
        """Read exactly ``length`` bytes. An object that ends earlier is corrupt."""
        if not length:
            return memoryview(b"")

        async def read() -> memoryview:
            data = await self._read_range(key, position, length)
            if len(data) != length:
                raise StoreError(StoreErrorCause.CORRUPT, "the object is shorter than expected")
            return data

        data = await self._perform("get", key, read, length)
        self.counters.downloaded_bytes += length
        return data

    async def size(self, key: str) -> int:
        """Return the size of an object."""
        return await self._perform("head", key, partial(self._size, key))

    async def version(self, key: str) -> str:
        """Return the id of an object's current version, or an empty string if it has none."""
        return await self._perform("head", key, partial(self._version, key))

    async def get_version(self, key: str, version: str) -> bytes:
        """Read a version of a small object."""
        return await self._perform("get", key, partial(self._read_version, key, version))

    async def has_old_versions(self, folders: Sequence[str], until_ms: int) -> bool | None:
        """Return True if the folders have a version that was replaced or deleted by a time of the
        store's clock, or None if the store or its credentials cannot list versions. Each request
        has a deadline, but the whole call has none."""
        return None

    async def histories(
        self, folders: Sequence[str], is_wanted: Callable[[ObjectHistory], bool]
    ) -> list[ObjectHistory] | None:
        """Like ``has_old_versions``, but read the whole listing, and return the wanted objects.
        ``is_wanted`` may run on another thread."""
        return None

    async def objects(self, folder: str, *, start_after: str = "") -> AsyncIterator[ListedObject]:
        """Yield the objects in a folder and its subfolders whose keys are greater than
        ``start_after``, in any order. The empty string is the top folder."""
        folder = folder.removesuffix("/")
        pages = self._pages(folder, start_after)
        last_key = start_after

        async def next_page() -> list[ListedObject] | None:
            nonlocal pages
            try:
                return await anext(pages, None)
            except StoreError:
                # Only buckets are ever busy, and they list their keys in order.
                pages = self._pages(folder, last_key)
                raise

        page_count = 0
        while True:
            page = await self._perform("list", folder, next_page, is_counted=not page_count)
            if page is None:
                return
            if page_count:
                self.counters.requests["list"] += 1
            page_count += 1
            for listed in page:
                last_key = listed.key
                yield listed

    async def folders(self, folder: str) -> list[str]:
        """Return the sorted names of a folder's direct subfolders. Some servers, such as SeaweedFS,
        also list empty ones."""
        folder = folder.removesuffix("/")
        return sorted(await self._perform("list", folder, partial(self._folders, folder)))

    async def delete(self, keys: Sequence[str]) -> dict[str, StoreError]:
        """Delete objects, and return an error for each one that may remain, instead of raising it.
        A missing object counts as deleted."""
        failed = {key: self._explain("delete", key, _bad_key()) for key in keys if not _is_key(key)}
        keys = [key for key in keys if key not in failed]
        for start in range(0, len(keys), _DELETE_KEYS_MAX):
            batch = keys[start : start + _DELETE_KEYS_MAX]
            try:
                errors = await self._perform("delete", batch[0], partial(self._delete, batch))
            except StoreError as error:
                return failed | dict.fromkeys(keys[start:], error)
            self.counters.failures["delete"] += bool(errors)
            failed |= {key: self._explain("delete", key, error) for key, error in errors.items()}
        return failed

    async def shares_disk_with(self, path: str) -> bool:
        """Return True if the objects are on the same file system as a local path."""
        return False

    async def remove_unfinished(self, is_abandoned: Callable[[str], bool]) -> None:  # noqa: B027
        """Remove the data of writes whose process was killed, which no listing shows. A store that
        cannot see whether a writer still runs asks ``is_abandoned`` about the key."""

    @abstractmethod
    async def close(self) -> None:
        """Release the store's threads. A request that hangs does not block this."""

    async def _send(self, key: str, source: UploadSource) -> None:
        with contextlib.closing(source):
            await self._perform("put", key, partial(self._write, key, source), source.size)
        self.counters.uploaded_bytes += source.size

    async def _perform[T](
        self,
        operation: str,
        key: str,
        attempt: Callable[[], Awaitable[T]],
        size: int = 0,
        *,
        is_counted: bool = True,
    ) -> T:
        """Make a request, and retry it while the server is busy. Each attempt has a deadline."""
        loop = asyncio.get_running_loop()
        last_attempt_s = loop.time() + self._patience_s
        backoff = Backoff(_FIRST_PAUSE_MS, _PAUSE_MS_MAX)
        while True:
            try:
                async with self._request(operation, key, size, is_counted=is_counted):
                    result = await attempt()
            except StoreError as error:
                self._note_storage_class(operation, key, error.cause)
                pause_s = backoff.next_s()
                if (
                    error.cause is not StoreErrorCause.BUSY
                    or loop.time() + pause_s > last_attempt_s
                ):
                    raise
            else:
                self._note_storage_class(operation, key, None)
                return result
            await asyncio.sleep(pause_s)

    def _note_storage_class(self, operation: str, key: str, cause: StoreErrorCause | None) -> None:
        if operation != "get":
            return
        if cause in (None, StoreErrorCause.MISSING_OBJECT):
            self.cold_keys.discard(key)
        elif cause is StoreErrorCause.COLD and len(self.cold_keys) < _COLD_KEYS_MAX:
            self.cold_keys.add(key)

    @contextlib.asynccontextmanager
    async def _request(
        self, operation: str, key: str, size: int = 0, *, is_counted: bool = True
    ) -> AsyncIterator[None]:
        if not (_is_key(key) or (operation == "list" and not key)):
            raise self._explain(operation, key, _bad_key())
        self.counters.requests[operation] += is_counted
        limit_s = self._timeout_s + size / SLOWEST_BYTES_PER_S
        try:
            try:
                async with asyncio.timeout(limit_s):
                    yield
            except TimeoutError:
                raise StoreError(
                    StoreErrorCause.TIMEOUT, f"no response within {limit_s:.0f} s"
                ) from None
        except StoreError as error:
            self.counters.failures[operation] += not isinstance(error, MissingObjectError)
            raise self._explain(operation, key, error) from None

    def _explain(self, operation: str, key: str, error: StoreError) -> StoreError:
        return error.prefixed(f"cannot {_VERBS[operation]} {self.url}/{key}")

    async def _version(self, key: str) -> str:
        return ""

    async def _read_version(self, key: str, version: str) -> bytes:
        raise MissingObjectError

    @abstractmethod
    async def _write(self, key: str, source: UploadSource) -> None:
        """Create or replace an object, unless reading the source fails."""

    @abstractmethod
    async def _read(self, key: str) -> bytes: ...

    @abstractmethod
    async def _read_range(self, key: str, position: int, length: int) -> memoryview: ...

    @abstractmethod
    async def _size(self, key: str) -> int: ...

    @abstractmethod
    def _pages(self, folder: str, start_after: str) -> AsyncIterator[list[ListedObject]]: ...

    @abstractmethod
    async def _folders(self, folder: str) -> list[str]: ...

    @abstractmethod
    async def _delete(self, keys: Sequence[str]) -> dict[str, StoreError]:
        """Return the errors of single keys. Raises StoreError if the whole batch fails."""


def _is_key(key: str) -> bool:
    """Keys also come from stored manifests, and must never lead out of the store."""
    return key.isprintable() and {"", ".", ".."}.isdisjoint(key.split("/"))


def _bad_key() -> StoreError:
    return StoreError(StoreErrorCause.CORRUPT, "this is not a valid key")


__all__ = [
    "FilePart",
    "ListedObject",
    "ObjectHistory",
    "ObjectStore",
    "StoreCounters",
    "UploadedPart",
]
