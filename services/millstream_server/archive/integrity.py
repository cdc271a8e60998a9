"""Compares stored objects with their references, by reading them."""

import google_crc32c

from millstream_server.archive.manifests.format import ArchivedSegment, ObjectRef
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import LOST, StoreError, StoreErrorCause
from millstream_server.archive.store.interface import ObjectStore

_DOWNLOAD_BYTES = 2 * 1024 * 1024


async def check_object(store: ObjectStore, folder: PartitionFolder, ref: ObjectRef) -> None:
    """Raise StoreError unless the store returns exactly the object's content."""
    key = folder.key(ref.name)
    if ref.size_bytes <= _DOWNLOAD_BYTES:  # One request shows both the size and the content.
        content = await store.get(key)
        _check_size(store, key, ref, len(content))
        checksum = google_crc32c.value(content)
    else:
        _check_size(store, key, ref, await store.size(key))
        checksum = 0
        for position in range(0, ref.size_bytes, _DOWNLOAD_BYTES):
            length = min(_DOWNLOAD_BYTES, ref.size_bytes - position)
            data = await store.get_range(key, position, length)
            checksum = google_crc32c.extend(checksum, bytes(data))
    if checksum != ref.crc32c:
        raise StoreError(StoreErrorCause.CORRUPT, f"{store.url}/{key} does not match its checksum")


def _check_size(store: ObjectStore, key: str, ref: ObjectRef, size_bytes: int) -> None:
    if size_bytes != ref.size_bytes:
        raise StoreError(
            StoreErrorCause.CORRUPT,
            f"{store.url}/{key} has {size_bytes} bytes instead of {ref.size_bytes}",
        )


async def find_defect(
    store: ObjectStore, folder: PartitionFolder, segment: ArchivedSegment
) -> StoreError | None:
    """Return the error of a segment's first missing or corrupt object, or None if all are intact.
    Raises StoreError if that is unknown."""
    try:
        for ref in segment.objects:
            await check_object(store, folder, ref)
    except StoreError as error:
        if error.cause not in LOST:
            raise
        return error
    return None
