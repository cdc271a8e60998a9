"""The object store of ``s3://``, ``gs://`` and ``az://`` URLs.

An object of up to 16 MiB is sent in one request, and a larger one in parts of 8 MiB. With a custom
endpoint, the store also computes the ETag of the bytes that it sends. If the server reports another
one, the store reads the object back, and deletes it if it differs.
"""

import asyncio
import hashlib
import math
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING
from xml.etree.ElementTree import ParseError

import structlog

from millstream_server.archive.store.bucket_clients import (
    SINGLE_REQUEST_BYTES_MAX,
    BucketClients,
    ObstoreClient,
)
from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.interface import ListedObject, ObjectHistory, ObjectStore
from millstream_server.archive.store.location import StoreLocation
from millstream_server.archive.store.signed_requests import StatusError
from millstream_server.archive.store.source import SourceReadError, UploadSource
from millstream_server.archive.store.threads import StoreThreads
from millstream_server.archive.store.version_listing import UnsupportedListingError, VersionListing
from millstream_server.archive.store.workarounds import RequestKind, Workaround
from millstream_server.runtime.system.gil import in_slices

if TYPE_CHECKING:
    from obstore import ObjectMeta

# A large upload is sent in parts of this size, two at a time.
_PART_BYTES = 8 * 1024 * 1024
# Hashing this much takes about 0.1 ms, which is no more than handing it to a thread.
_INLINE_BYTES_MAX = 64 * 1024
_PAGE_KEYS = 1000
_CONCURRENT_DELETES = 16
_ABORT_WAIT_S = 3
_NO_LISTING_STATUSES = (400, 403, 404, 405, 501)
_log = structlog.get_logger()
# A deletion that fails with one of these causes may have succeeded for its other keys.
_CAUSES_OF_ONE_KEY = (
    StoreErrorCause.MISSING_OBJECT,
    StoreErrorCause.DENIED,
    StoreErrorCause.LOCKED,
    StoreErrorCause.FAILED,
)


class PartDigests:
    """Computes the ETag that S3 gives an unencrypted object, from the MD5 digests of its parts.
    Hashing releases the GIL."""

    def __init__(self, part_bytes: int) -> None:
        self.part_bytes = part_bytes
        self._parts = [hashlib.md5(usedforsecurity=False)]
        self._free_bytes = part_bytes

    def add(self, data: bytes | memoryview) -> None:
        """Hash the next bytes of the object."""
        rest = memoryview(data)
        while rest:
            if not self._free_bytes:
                self._parts.append(hashlib.md5(usedforsecurity=False))
                self._free_bytes = self.part_bytes
            piece = rest[: self._free_bytes]
            rest = rest[self._free_bytes :]
            for view in in_slices(piece):
                self._parts[-1].update(view)
            self._free_bytes -= len(piece)

    def etag(self) -> str:
        """Return the ETag without quotes."""
        if len(self._parts) == 1:
            return self._parts[0].hexdigest()
        digests = b"".join(part.digest() for part in self._parts)
        return f"{hashlib.md5(digests, usedforsecurity=False).hexdigest()}-{len(self._parts)}"


class BucketStore(ObjectStore):
    """A prefix in a bucket. obstore signs, hashes and sends on its own threads, without the GIL."""

    supports_versions = True

    def __init__(
        self,
        url: str,
        location: StoreLocation,
        config: Mapping[str, str],
        environment: Mapping[str, str],
        timeout_ms: int,
        patience_ms: int,
    ) -> None:
        super().__init__(url, timeout_ms, patience_ms)
        self._clients = BucketClients(location, config, environment, timeout_ms)
        self._threads = StoreThreads("archive-upload", 4)
        self._uploads: set[asyncio.Task[str]] = set()
        # The clouds are reached over TLS, and S3 checks each body against its signed SHA-256. Other
        # servers may not: SeaweedFS stores a body that was corrupted in transit.
        self._verifies_content = "endpoint" in config

    async def close(self) -> None:
        """Give cancelled multipart uploads a moment to abort, and release the threads."""
        if self._uploads:
            await asyncio.wait(self._uploads, timeout=_ABORT_WAIT_S)
        for upload in self._uploads:
            upload.cancel()
        self._threads.close()
        self._clients.close()

    async def remove_unfinished(self, is_abandoned: Callable[[str], bool]) -> None:
        """Abort the abandoned multipart uploads. A failure is only logged, because no request can
        read their parts."""
        uploads = self._clients.multipart_uploads()
        if uploads is None:
            return
        try:
            await self._threads.run(partial(uploads.abort, is_abandoned))
        except (OSError, ParseError) as error:
            # Many servers lack the listing, and many policies do not allow it.
            is_rejected = isinstance(error, StatusError) and error.status in _NO_LISTING_STATUSES
            log = _log.info if is_rejected else _log.warning
            log("cannot abort abandoned multipart uploads", path=self.url, reason=str(error))

    async def has_old_versions(self, folders: Sequence[str], until_ms: int) -> bool | None:
        """Search S3's listing of versions. Return None if there is no such listing."""

        def search(listing: VersionListing) -> bool:
            with suppress(StatusError):  # It only saves the listing, and needs its own permission.
                if listing.was_never_versioned():
                    return False
            return any(listing.has_old_version(folder, until_ms) for folder in folders)

        return await self._search_versions(search)

    async def histories(
        self, folders: Sequence[str], is_wanted: Callable[[ObjectHistory], bool]
    ) -> list[ObjectHistory] | None:
        """Filter S3's listing of versions. Return None if there is no such listing."""

        def search(listing: VersionListing) -> list[ObjectHistory]:
            return [each for path in folders for each in listing.histories(path) if is_wanted(each)]

        return await self._search_versions(search)

    async def _search_versions[T](self, search: Callable[[VersionListing], T]) -> T | None:
        listing = self._clients.version_listing()
        if listing is None:
            return None
        try:
            return await self._threads.run(partial(search, listing))
        except UnsupportedListingError:
            return None
        except (OSError, ParseError, ValueError) as error:
            if isinstance(error, StatusError) and error.status in _NO_LISTING_STATUSES:
                return None
            message = f"cannot list the versions in {self.url}: {error}"
            raise StoreError(StoreErrorCause.FAILED, message) from None

    async def _write(self, key: str, source: UploadSource) -> None:
        is_large = source.size > SINGLE_REQUEST_BYTES_MAX
        request = RequestKind.MULTIPART_UPLOAD if is_large else RequestKind.PUT
        try:
            etag, sent = await self._clients.send(request, partial(self._put, key, source))
        except SourceReadError as error:
            raise error.os_error from None
        if self._verifies_content and etag.strip('"') != sent.etag():
            await self._read_back(key, source.size, sent)

    async def _put(
        self,
        key: str,
        source: UploadSource,
        client: ObstoreClient,
        workarounds: frozenset[Workaround],
    ) -> tuple[str, PartDigests]:
        """Make one attempt, and return the server's ETag and the digests of the sent bytes."""
        is_small = source.size <= SINGLE_REQUEST_BYTES_MAX
        is_whole = is_small or Workaround.WHOLE_UPLOADS in workarounds
        whole_bytes = max(SINGLE_REQUEST_BYTES_MAX, source.size)
        sent = PartDigests(whole_bytes if is_whole else _PART_BYTES)
        read_source = source.reader()

        def read() -> bytes:
            try:
                chunk = read_source()
            except OSError as error:
                raise SourceReadError(error) from None
            if self._verifies_content:
                sent.add(chunk)
            return chunk

        def read_all() -> bytes:
            return b"".join(iter(read, b""))

        if is_whole:
            is_quick = source.is_in_memory and source.size <= _INLINE_BYTES_MAX
            data = read_all() if is_quick else await self._threads.run(read_all)
            result = await client.put_async(key, data, use_multipart=False)
            return result["e_tag"] or "", sent
        self.counters.requests["put"] += math.ceil(source.size / _PART_BYTES) + 1
        # obstore aborts a multipart upload if its source fails, but not if it is cancelled, and the
        # parts would then be billed forever. So it runs until it finds the source closed.
        upload = asyncio.create_task(self._put_parts(client, key, read))
        self._uploads.add(upload)
        upload.add_done_callback(self._forget)
        await asyncio.wait([upload])
        return upload.result(), sent

    def _forget(self, upload: asyncio.Task[str]) -> None:
        self._uploads.discard(upload)
        if not upload.cancelled():
            upload.exception()  # Otherwise asyncio logs the error of a cancelled caller's upload.

    async def _put_parts(self, client: ObstoreClient, key: str, read: Callable[[], bytes]) -> str:
        async def chunks() -> AsyncIterator[bytes]:
            while chunk := await self._threads.run(read):
                yield chunk

        result = await client.put_async(
            key, chunks(), use_multipart=True, chunk_size=_PART_BYTES, max_concurrency=2
        )
        return result["e_tag"] or ""

    async def _read_back(self, key: str, size: int, sent: PartDigests) -> None:
        """Verify an object whose ETag is unexpected, as that of an encrypted object always is."""
        stored = PartDigests(sent.part_bytes)
        for position in range(0, size, _PART_BYTES):
            data = await self.get_range(key, position, min(_PART_BYTES, size - position))
            await self._threads.run(partial(stored.add, data))
        if stored.etag() != sent.etag():
            await self.delete([key])
            raise StoreError(StoreErrorCause.FAILED, "the server stored other bytes than were sent")

    async def _read(self, key: str) -> bytes:
        async def read(client: ObstoreClient, _: object) -> bytes:
            response = await client.get_async(key)
            return bytes(await response.bytes_async())

        return await self._clients.send(RequestKind.READ, read)

    async def _read_range(self, key: str, position: int, length: int) -> memoryview:
        data = await self._clients.send(
            RequestKind.READ,
            lambda client, _: client.get_range_async(key, start=position, length=length),
        )
        return memoryview(data)

    async def _size(self, key: str) -> int:
        meta = await self._clients.send(RequestKind.READ, lambda client, _: client.head_async(key))
        return meta["size"]

    async def _version(self, key: str) -> str:
        meta = await self._clients.send(RequestKind.READ, lambda client, _: client.head_async(key))
        version = meta["version"] or ""
        return "" if version == "null" else version

    async def _read_version(self, key: str, version: str) -> bytes:
        async def read(client: ObstoreClient, _: object) -> bytes:
            response = await client.get_async(key, options={"version": version})
            return bytes(await response.bytes_async())

        return await self._clients.send(RequestKind.READ, read)

    async def _pages(self, folder: str, start_after: str) -> AsyncIterator[list[ListedObject]]:
        stream: AsyncIterator[Sequence[ObjectMeta]] | None = None

        async def next_page(client: ObstoreClient, _: object) -> "Sequence[ObjectMeta] | None":
            """After a failure, the next attempt continues behind the last key, in a new stream."""
            nonlocal stream
            current = stream or client.list(
                folder or None, offset=start_after or None, chunk_size=_PAGE_KEYS
            )
            stream = None
            page = await anext(current, None)
            stream = current
            return page

        first_key = start_after
        while page := await self._clients.send(RequestKind.READ, next_page):
            start_after = page[-1]["path"]
            yield [
                ListedObject(
                    meta["path"], meta["size"], int(meta["last_modified"].timestamp() * 1e3)
                )
                for meta in page
                if meta["path"] > first_key  # Some servers ignore start-after.
            ]

    async def _folders(self, folder: str) -> list[str]:
        listing = await self._clients.send(
            RequestKind.READ, lambda client, _: client.list_with_delimiter_async(folder or None)
        )
        return [prefix.rpartition("/")[2] for prefix in listing["common_prefixes"]]

    async def _delete(self, keys: Sequence[str]) -> dict[str, StoreError]:
        error = await self._try_delete(keys)
        if error is None:
            return {}
        if error.cause not in _CAUSES_OF_ONE_KEY:
            raise error
        # obstore reports only the first key that failed, so each key is tried by itself.
        errors: dict[str, StoreError] = {}
        for start in range(0, len(keys), _CONCURRENT_DELETES):
            group = keys[start : start + _CONCURRENT_DELETES]
            self.counters.requests["delete"] += len(group)
            results = await asyncio.gather(*(self._try_delete([key]) for key in group))
            errors |= {
                key: result
                for key, result in zip(group, results, strict=True)
                if result is not None and not isinstance(result, MissingObjectError)
            }
        for error in errors.values():
            if error.cause is StoreErrorCause.BUSY:
                raise error  # The whole batch is retried.
        return errors

    async def _try_delete(self, keys: Sequence[str]) -> StoreError | None:
        try:
            await self._clients.send(
                RequestKind.DELETE, lambda client, _: client.delete_async([*keys])
            )
        except StoreError as error:
            return error
        return None
