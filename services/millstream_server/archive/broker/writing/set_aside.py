"""Keeps archived segments that contradict the log, because they may be the only copy of records.

A list of them, in the format of a manifest's page, lies beside the published heads. It pins their
objects until an operator deletes it.
"""

from collections.abc import AsyncIterator, Iterable, Sequence

from msgspec import DecodeError, json

from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.manifests.format import (
    ArchivedSegment,
    CorruptManifestError,
    ManifestHead,
    ManifestPage,
    decode_page,
    encode,
)
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.interface import ObjectStore

SET_ASIDE = ".set-aside.json"
# Such a list has only the names of objects, because their entries may be lost.
UNLISTED = f".names{SET_ASIDE}"


async def set_aside(
    manifest: LedManifest, head: ManifestHead | None, segments: Sequence[ArchivedSegment]
) -> None:
    """Pin consecutive segments of a head. Raises StoreError."""
    context = manifest.context
    folder = manifest.folder
    count = context.config.page_segments
    for first in range(0, len(segments), count):
        key = folder.published_key(f"{manifest.new_stem(head)}{SET_ASIDE}")
        page = ManifestPage(
            topic_id=folder.topic_id.hex(),
            partition=folder.partition,
            segments=tuple(segments[first : first + count]),
        )
        await context.archive.store.put(key, encode(page))


async def set_aside_unlisted(
    manifest: LedManifest, head: ManifestHead, names: Sequence[str]
) -> None:
    """Pin objects by their names. Raises StoreError."""
    key = manifest.folder.published_key(f"{manifest.new_stem(head)}{UNLISTED}")
    await manifest.context.archive.store.put(key, json.encode(names))


async def pinned_names(manifest: LedManifest, published: Iterable[str]) -> set[str]:
    """Return the objects that must not be deleted, given the names in the published folder. Raises
    StoreError and CorruptManifestError."""
    return await pinned_names_in(manifest.context.archive.store, manifest.folder, published)


async def pinned_names_in(
    store: ObjectStore, folder: PartitionFolder, published: Iterable[str]
) -> set[str]:
    """Like ``pinned_names``, but on any broker."""
    pinned: set[str] = set()
    for name in published:
        if name.endswith(SET_ASIDE):
            data = await store.get(folder.published_key(name))
            pinned.update(_decode_names(name, data))
    return pinned


async def set_aside_pages(
    manifest: LedManifest, published: Iterable[str]
) -> AsyncIterator[tuple[str, ManifestPage]]:
    """Yield the key and the content of each list that has entries. Raises like ``pinned_names``."""
    for key in map(manifest.folder.published_key, published):
        if has_entries(key):
            yield key, decode_page(await manifest.context.archive.store.get(key))


def has_entries(key: str) -> bool:
    """Return True if an object of the published folder is a page of set-aside segments."""
    return key.endswith(SET_ASIDE) and not key.endswith(UNLISTED)


def _decode_names(list_name: str, data: bytes) -> list[str]:
    if not list_name.endswith(UNLISTED):
        return [name for segment in decode_page(data).segments for name in segment.names]
    try:
        return json.decode(data, type=list[str])
    except (DecodeError, UnicodeDecodeError) as error:
        raise CorruptManifestError(f"{list_name}: {error}") from None
