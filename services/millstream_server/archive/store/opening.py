"""Opens the object store that a URL names, and checks that it allows every kind of request."""

import os
from collections.abc import Mapping

from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.folder import FolderStore
from millstream_server.archive.store.interface import PATIENCE_MS, TIMEOUT_MS, ObjectStore
from millstream_server.archive.store.location import parse_url

_PROBE_CONTENT = b"Millstream wrote this object to check its permissions. It can be deleted.\n"


def open_store(
    url: str,
    *,
    endpoint: str = "",
    region: str = "",
    environment: Mapping[str, str] = os.environ,
    timeout_ms: int = TIMEOUT_MS,
    patience_ms: int = PATIENCE_MS,
) -> ObjectStore:
    """Create a store without sending a request. Raises StoreError.

    For S3, the keys, endpoint and region in ``environment`` override those of the process.
    A request that the server rejects as too busy is retried for ``patience_ms``.
    """
    try:
        location = parse_url(url)
    except ValueError as error:
        raise StoreError(StoreErrorCause.MISCONFIGURED, f"the URL {error}") from None
    url = url.rstrip("/")
    if location.scheme == "file":
        return FolderStore(url, location.path, timeout_ms)
    # A folder does not need obstore's memory.
    from millstream_server.archive.store.bucket import BucketStore
    from millstream_server.archive.store.bucket_options import client_config

    try:
        config = client_config(location.scheme, endpoint, region, environment)
        return BucketStore(url, location, config, environment, timeout_ms, patience_ms)
    except StoreError as error:
        raise error.prefixed(f"cannot open {url}") from None


async def probe(store: ObjectStore, key: str) -> None:
    """Write, read, list and delete an object with an unused key. Raises StoreError."""
    await store.put(key, _PROBE_CONTENT)
    try:
        is_readable = await store.get_range(key, 1, 9) == _PROBE_CONTENT[1:10]
        keys = [listed.key async for listed in store.objects(key.rpartition("/")[0])]
    except MissingObjectError:
        is_readable = False
        keys = []
    except StoreError:
        await store.delete([key])
        raise
    errors = await store.delete([key])
    # A bucket that locks new objects allows their deletion later.
    if errors and errors[key].cause is not StoreErrorCause.LOCKED:
        raise errors[key]
    if not is_readable or key not in keys:
        raise StoreError(
            StoreErrorCause.FAILED,
            f"{store.url} does not return an object that was just written to it",
        )
