"""Keeps archived segments that contradict the log, because they may be the only copy of records.

A list of them, in the format of a manifest's page, lies beside the published heads. It pins their
objects until an operator deletes it.
"""

from collections.abc import Iterable, Sequence

from millstream_server.archive.manifests.format import (
    ArchivedSegment,
    Head,
    Page,
    decode_page,
    encode,
)
from millstream_server.broker.archiving.led_manifest import LedManifest

SET_ASIDE = ".set-aside.json"


async def set_aside(
    manifest: LedManifest, head: Head | None, segments: Sequence[ArchivedSegment]
) -> None:
    """Pin consecutive segments of a head. Raises StoreError."""
    context, folder = manifest.context, manifest.folder
    count = context.config.page_segments
    for first in range(0, len(segments), count):
        key = folder.published_key(f"{manifest.new_stem(head)}{SET_ASIDE}")
        page = Page(
            topic_id=folder.topic_id.hex(),
            partition=folder.partition,
            segments=tuple(segments[first : first + count]),
        )
        await context.archive.store.put(key, encode(page))


async def pinned_names(manifest: LedManifest, published: Iterable[str]) -> set[str]:
    """Return the objects that must not be deleted, given the names in the published folder. Raises
    StoreError and CorruptManifestError."""
    pinned: set[str] = set()
    for name in published:
        if name.endswith(SET_ASIDE):
            data = await manifest.context.archive.store.get(manifest.folder.published_key(name))
            for segment in decode_page(data).segments:
                pinned.update(segment.names)
    return pinned
