"""Opens the object store that a URL names."""

import os
from collections.abc import Mapping

from millstream_server.archive.store.errors import Cause, StoreError
from millstream_server.archive.store.folder import FolderStore
from millstream_server.archive.store.interface import PATIENCE_MS, TIMEOUT_MS, ObjectStore
from millstream_server.archive.store.location import parse_url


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
        raise StoreError(Cause.MISCONFIGURED, f"the URL {error}") from None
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
