"""Rebuilds a manifest whose head or page is lost, from the heads and pages that remain.

For example, if head 9 and its published copy are lost, but head 8 has not been deleted yet, the
entries of head 8 are still valid. The substitute lists the longest run of such entries that agrees
with the log. Segments that no remaining head or page describes are set aside by name.
"""

from contextlib import suppress

from millstream_metadata.archive import ArchivePointer
from millstream_server.archive.broker.rules.conflicts import (
    ConflictError,
    longest_run,
    sequence_of,
)
from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.broker.writing.set_aside import pinned_names, set_aside_unlisted
from millstream_server.archive.manifests.format import (
    ArchivedSegment,
    CorruptManifestError,
    ManifestHead,
    ObjectRef,
    decode_head,
    decode_page,
)
from millstream_server.archive.manifests.names import HEAD, PAGE, PARQUET
from millstream_server.archive.store.errors import LOST, StoreError


async def find_loss(manifest: LedManifest) -> str:
    """Describe the lost part of the committed manifest, or return an empty string. Raises
    StoreError and ServiceError if that is unknown."""
    try:
        head = await manifest.head()
        for page in head.pages if head else ():
            await manifest.context.archive.manifests.page(manifest.folder, page)
    except ConflictError:  # This prevents only the restoration of a lost head.
        return f"the manifest {manifest.head_name} is lost"
    except StoreError as error:
        if error.cause not in LOST:
            raise
        await manifest.list_published()  # An unmounted share has lost nothing.
        return f"a part of the manifest is lost, so restore it if you can: {error}"
    return ""


async def salvage(manifest: LedManifest, pointer: ArchivePointer) -> tuple[ManifestHead, int]:
    """Return a substitute for the committed head. Set all other objects aside, and also return the
    number of segments among them. Raises StoreError, ServiceError and CorruptManifestError."""
    context = manifest.context
    folder = manifest.folder
    pinned = await pinned_names(manifest, await manifest.list_published())
    listed = await context.names_in(folder.path)
    names = {name for name in listed if 0 < sequence_of(name) <= pointer.sequence} - pinned
    found = await _entries(manifest, pointer, sorted(names))
    log = manifest.history
    log = log._replace(end_offset=min(log.end_offset, pointer.end_offset))
    run = longest_run(log, (segment for segment in found if names.issuperset(segment.names)))
    head = ManifestHead(
        name=pointer.head,
        topic=folder.topic,
        topic_id=folder.topic_id.hex(),
        partition=folder.partition,
        sequence=pointer.sequence,
        leader_epoch=pointer.leader_epoch,
        written_ms=context.clock.wall_ms(),
        start_offset=run[0].base_offset if run else 0,
        end_offset=run[-1].end_offset if run else 0,
        pages=(),
        segments=tuple(run),
        superseded=(),
    )
    names.difference_update(name for segment in run for name in segment.names)
    # Heads and pages stay unpinned, so that a retry after a failed commit reads them again.
    others = sorted(name for name in names if not name.endswith((HEAD, PAGE)))
    if others:
        await set_aside_unlisted(manifest, head, others)
    return head, sum(name.endswith(PARQUET) for name in others)


async def _entries(
    manifest: LedManifest, pointer: ArchivePointer, names: list[str]
) -> list[ArchivedSegment]:
    """Read the heads, and then the pages, whose checksums the heads have."""
    refs = {pointer.head: ObjectRef(pointer.head, pointer.head_bytes, pointer.head_crc32c)}
    found: list[ArchivedSegment] = []
    for name in (name for suffix in (HEAD, PAGE) for name in names if name.endswith(suffix)):
        data = await manifest.context.archive.store.get(manifest.folder.key(name))
        with suppress(CorruptManifestError):
            if name in refs:
                refs[name].verify(data)
            document = decode_head(data) if name.endswith(HEAD) else decode_page(data)
            found += document.segments
            if isinstance(document, ManifestHead):
                refs.update((ref.page.name, ref.page) for ref in document.pages)
    return found
