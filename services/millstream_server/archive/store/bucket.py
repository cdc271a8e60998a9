"""The object store of ``s3://``, ``gs://`` and ``az://`` URLs."""

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from datetime import timedelta
from functools import partial

from obstore.exceptions import BaseError
from obstore.store import AzureStore, GCSStore, S3Store

from millstream_server.archive.store.diagnosis import diagnose, redacted
from millstream_server.archive.store.digests import PartDigests
from millstream_server.archive.store.errors import Cause, MissingObjectError, StoreError
from millstream_server.archive.store.interface import SLOWEST_BYTES_PER_S, Listed, ObjectStore
from millstream_server.archive.store.location import Location
from millstream_server.archive.store.source import Source
from millstream_server.archive.store.threads import StoreThreads

# An upload of up to this size is one request. A larger one is sent in parts, two at a time.
SINGLE_REQUEST_BYTES_MAX = 16 * 1024 * 1024
_PART_BYTES = 8 * 1024 * 1024
_PAGE_KEYS = 1000
_CONCURRENT_DELETES = 16
_ABORT_WAIT_S = 3
_CLIENTS: dict[str, Callable[..., S3Store | GCSStore | AzureStore]] = {
    "s3": S3Store,
    "gs": GCSStore,
    "az": AzureStore,
}
_CLIENT_ERRORS = (BaseError, OSError, ValueError)


class BucketStore(ObjectStore):
    """A prefix in a bucket. obstore signs, hashes and sends on its own threads, without the GIL."""

    def __init__(
        self,
        url: str,
        location: Location,
        config: Mapping[str, str],
        secrets: Sequence[str],
        timeout_ms: int,
    ) -> None:
        super().__init__(url, timeout_ms)
        self._secrets = secrets
        self._threads = StoreThreads("archive-upload", 4)
        self._uploads: set[asyncio.Task[str]] = set()
        # The clouds are reached over TLS, and S3 checks each body against its signed SHA-256. Other
        # servers may not: SeaweedFS stores a body that was corrupted in transit.
        self._verifies_content = "endpoint" in config
        timeout = timedelta(milliseconds=timeout_ms)
        transfer = timedelta(seconds=SINGLE_REQUEST_BYTES_MAX / SLOWEST_BYTES_PER_S)
        try:
            self._client = _CLIENTS[location.scheme](
                location.bucket,
                prefix=location.path or None,
                config=config,
                client_options={
                    "allow_http": config.get("endpoint", "").startswith("http://"),
                    "connect_timeout": timeout / 4,
                    "timeout": timeout + transfer,
                },
                # The retries end before the deadline, so that the error names the cause.
                retry_config={"max_retries": 2, "retry_timeout": timeout / 4},
            )
        except _CLIENT_ERRORS as error:
            raise StoreError(Cause.MISCONFIGURED, redacted(str(error), secrets)) from None

    async def close(self) -> None:
        """Give cancelled multipart uploads a moment to abort, and release the threads."""
        if self._uploads:
            await asyncio.wait(self._uploads, timeout=_ABORT_WAIT_S)
        for upload in self._uploads:
            upload.cancel()
        self._threads.close()

    async def _write(self, key: str, source: Source) -> None:
        is_single = source.size <= SINGLE_REQUEST_BYTES_MAX
        sent = PartDigests(SINGLE_REQUEST_BYTES_MAX if is_single else _PART_BYTES)

        def read() -> bytes:
            chunk = source.read()
            if self._verifies_content:
                sent.add(chunk)
            return chunk

        if is_single:
            etag = await self._write_whole(key, read)
        else:
            self.counters.requests["put"] += math.ceil(source.size / _PART_BYTES) + 1
            # obstore aborts a multipart upload if its source fails, but not if it is cancelled, and
            # the parts would then be billed forever. So it runs until it finds the source closed.
            upload = asyncio.create_task(self._write_parts(key, read))
            self._uploads.add(upload)
            upload.add_done_callback(self._forget)
            await asyncio.wait([upload])
            etag = upload.result()
        if self._verifies_content and etag.strip('"') != sent.etag():
            await self._read_back(key, source.size, sent)

    def _forget(self, upload: asyncio.Task[str]) -> None:
        self._uploads.discard(upload)
        if not upload.cancelled():
            upload.exception()  # Otherwise asyncio logs the error of a cancelled caller's upload.

    async def _write_whole(self, key: str, read: Callable[[], bytes]) -> str:
        data = await self._threads.run(lambda: b"".join(iter(read, b"")))
        with self._diagnosing():
            result = await self._client.put_async(key, data, use_multipart=False)
        return result["e_tag"] or ""

    async def _write_parts(self, key: str, read: Callable[[], bytes]) -> str:
        local_errors: list[OSError] = []

        async def chunks() -> AsyncIterator[bytes]:
            try:
                while chunk := await self._threads.run(read):
                    yield chunk
            except OSError as error:
                local_errors.append(error)
                raise

        try:
            with self._diagnosing():
                result = await self._client.put_async(
                    key, chunks(), use_multipart=True, chunk_size=_PART_BYTES, max_concurrency=2
                )
        except StoreError:
            if local_errors:
                raise local_errors[0] from None
            raise
        return result["e_tag"] or ""

    async def _read_back(self, key: str, size: int, sent: PartDigests) -> None:
        """Verify an object whose ETag is unexpected, as that of an encrypted object always is."""
        stored = PartDigests(sent.part_bytes)
        for position in range(0, size, _PART_BYTES):
            data = await self.get_range(key, position, min(_PART_BYTES, size - position))
            await self._threads.run(partial(stored.add, data))
        if stored.etag() != sent.etag():
            await self.delete([key])
            raise StoreError(Cause.FAILED, "the server stored other bytes than were sent")

    async def _read(self, key: str) -> bytes:
        with self._diagnosing():
            response = await self._client.get_async(key)
            return bytes(await response.bytes_async())

    async def _read_range(self, key: str, position: int, length: int) -> memoryview:
        with self._diagnosing():
            data = await self._client.get_range_async(key, start=position, length=length)
        return memoryview(data)

    async def _size(self, key: str) -> int:
        with self._diagnosing():
            return (await self._client.head_async(key))["size"]

    async def _pages(self, folder: str, start_after: str) -> AsyncIterator[list[Listed]]:
        with self._diagnosing():
            pages = self._client.list(
                folder or None, offset=start_after or None, chunk_size=_PAGE_KEYS
            )
            async for page in pages:
                yield [
                    Listed(meta["path"], meta["size"], int(meta["last_modified"].timestamp() * 1e3))
                    for meta in page
                ]

    async def _folders(self, folder: str) -> list[str]:
        with self._diagnosing():
            listing = await self._client.list_with_delimiter_async(folder or None)
        return [prefix.rpartition("/")[2] for prefix in listing["common_prefixes"]]

    async def _delete(self, keys: Sequence[str]) -> dict[str, StoreError]:
        error = await self._try_delete(keys)
        if error is None:
            return {}
        if error.cause not in (Cause.MISSING_OBJECT, Cause.DENIED, Cause.FAILED):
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
        return errors

    async def _try_delete(self, keys: Sequence[str]) -> StoreError | None:
        try:
            await self._client.delete_async(list(keys))
        except _CLIENT_ERRORS as error:
            diagnosis = diagnose(str(error), self._secrets)
            # Azure reports a missing key inside the response to a batch, in a format of its own.
            if isinstance(error, FileNotFoundError) and diagnosis.cause is Cause.FAILED:
                return MissingObjectError()
            return diagnosis
        return None

    @contextlib.contextmanager
    def _diagnosing(self) -> Iterator[None]:
        try:
            yield
        except _CLIENT_ERRORS as error:
            raise diagnose(str(error), self._secrets) from None
