"""Resolves a conflict between a log and the archive in favor of the log, at an operator's order.

For example, the archive ends at offset 200, but after an unclean election the log has other records
from offset 150 on. The archived segments below 150 stay in the manifest. The later ones are set
aside rather than deleted, because they may be the only copy of their records, and uploads continue
with the log's records.
"""

from itertools import groupby

from msgspec.structs import replace

from millstream_server.archive.broker.rules.conflicts import (
    foreign_heads,
    resolve,
    sequence_of,
)
from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.broker.writing.salvage import find_loss, salvage
from millstream_server.archive.broker.writing.set_aside import SET_ASIDE, set_aside
from millstream_server.archive.broker.writing.transfers import SegmentTransfers
from millstream_server.archive.manifests.changes import ManifestChange
from millstream_server.archive.manifests.format import ArchivedSegment, ManifestHead, decode_head


async def resume(manifest: LedManifest) -> str:
    """Commit a manifest that the log continues, and set the other segments aside. Return a sentence
    for the operator. Raises the errors of ``SegmentTransfers`` and CorruptManifestError."""
    context = manifest.context
    pointer = manifest.pointer
    own_sequence, own_end = (pointer.sequence, pointer.end_offset) if pointer else (0, 0)
    head = newest = await _foreign_head(manifest)
    count = 0
    # A later head descends from this cluster's, whose objects its writer may have deleted.
    if newest is None or newest.sequence == own_sequence:
        rivals = [segment async for segment in manifest.segments(newest)]
        for segment in rivals:
            if sequence_of(segment.parquet.name) == own_sequence:
                await set_aside(manifest, newest, [segment])
                count += 1
        if pointer and await find_loss(manifest):
            head, unlisted_count = await salvage(manifest, pointer)
            count += unlisted_count
        else:
            head = await manifest.head()
    elif own := await _intact_head(manifest):
        # A trim that the other cluster has committed must not delete this cluster's records.
        head = replace(own, sequence=newest.sequence, superseded=())
        shared = {segment async for segment in manifest.segments(own)}
        theirs = [segment async for segment in manifest.segments(newest)]
        for is_shared, run in groupby(theirs, shared.__contains__):
            if not is_shared:
                await set_aside(manifest, newest, rivals := list(run))
                count += len(rivals)
    # Copies of a cluster use the same leader epochs for different records, so the epochs prove
    # nothing beyond this cluster's own pointer.
    log = manifest.history
    log = log._replace(end_offset=min(log.end_offset, own_end))
    segments = [segment async for segment in manifest.segments(head, log.start_offset)]
    start_offset, kept, part = resolve(log, segments)
    dropped = segments[kept:]
    await set_aside(manifest, head, dropped)
    added: tuple[ArchivedSegment, ...] = ()
    if part:
        added = (
            await SegmentTransfers(manifest).copy_part(dropped[0], part, manifest.new_stem(head)),
        )
    manifest.check_led()
    if start_offset > log.start_offset:
        await context.offsets.delete_in_isr(manifest.replica, start_offset)
    change = ManifestChange(
        start_offset=start_offset,
        end_offset=segments[kept - 1].end_offset if kept else None,
        segments=added,
    )
    await manifest.commit(head if kept else None, change, manifest.new_stem(head), resumes=True)
    return _describe(manifest, count + len(dropped), log.start_offset)


async def _intact_head(manifest: LedManifest) -> ManifestHead | None:
    """Return the committed head, if all objects that the log needs of it still exist."""
    if await find_loss(manifest) or (head := await manifest.head()) is None:
        return None
    needed = {page.page.name for page in head.pages}
    async for segment in manifest.segments(head, manifest.replica.log.start_offset):
        needed.update(segment.names)
    is_intact = needed.issubset(await manifest.context.names_in(manifest.folder.path))
    return head if is_intact else None


async def _foreign_head(manifest: LedManifest) -> ManifestHead | None:
    names = foreign_heads(await manifest.list_published(), manifest.head_name)
    if not names:
        return None
    store = manifest.context.archive.store
    return decode_head(await store.get(manifest.folder.published_key(names[-1])))


def _describe(manifest: LedManifest, count: int, former_start_offset: int) -> str:
    text = f"Archiving continues at offset {manifest.next_offset}."
    start_offset = manifest.replica.log.start_offset
    if start_offset > former_start_offset:
        text += (
            f" The log now starts at offset {start_offset}, because earlier offsets are missing."
        )
    if count:
        url = manifest.context.archive.store.url.rstrip("/")
        text += (
            f" The archived segments that do not fit the log ({count}) are kept until you delete "
            f"their lists, {url}/{manifest.folder.published_key('*' + SET_ASIDE)}."
        )
    return text
