"""Deletes the objects that have come back because their delete markers were removed.

Names never repeat, and an object that has left the manifests does not enter one again. But a
lifecycle rule may also have deleted an object that is still in use, and an operator may have put it
back on purpose. An object therefore stays if anything refers to it.
"""

import re
from collections import defaultdict
from collections.abc import Iterable

from millstream_metadata.image import Image
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.writing.set_aside import pinned_names_in
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder, root_of

_PARTITION_PATH = re.compile(r"/data/[0-9a-f]{32}/partition=[0-9]+\Z")


async def delete_revived(context: ArchiverContext, keys: Iterable[str]) -> list[str]:
    """Delete the unused ones of some objects that were deleted before, and return their keys.
    Raises StoreError, ServiceError, CorruptManifestError and DeletionsSuspendedError."""
    await context.archive.confirm()
    image = await context.broker.cluster.read_barrier()
    names_by_path: defaultdict[str, set[str]] = defaultdict(set)
    for key in keys:
        path, _, name = key.rpartition("/")
        if _PARTITION_PATH.search(path) and ObjectStem.parse(name):  # Others are not Millstream's.
            names_by_path[path].add(name)
    unused: list[str] = []
    for path, names in names_by_path.items():
        folder = _folder_at(image, path)
        names -= await _archived_names(context, image, folder)
        names -= await context.pins.exactly_among(folder, names)
        unused += map(folder.key, sorted(names))
    if unused:
        await context.presences.check_erasure()
        await context.delete(unused, at_once=True)
    return unused


def _folder_at(image: Image, path: str) -> PartitionFolder:
    """The topic's name is empty if the topic is deleted."""
    *_, topic_part, partition_part = path.split("/")
    topic_id = bytes.fromhex(topic_part)
    topic = image.topics.get(topic_id)
    partition = int(partition_part.removeprefix("partition="))
    return PartitionFolder(root_of(image), topic.name if topic else "", topic_id, partition)


async def _archived_names(
    context: ArchiverContext, image: Image, folder: PartitionFolder
) -> set[str]:
    """Return the objects of the segments that the manifest lists, or that are set aside."""
    if not folder.topic:
        return set()
    archive = context.archive
    published = await context.names_in(folder.published_path)
    names = await pinned_names_in(archive.store, folder, published)
    pointer = image.archive.pointer(folder.topic_id, folder.partition)
    if pointer is not None:
        head = await archive.manifests.head(folder, pointer)
        async for segment in archive.manifests.segments(folder, head):
            names.update(segment.names)
    return names
