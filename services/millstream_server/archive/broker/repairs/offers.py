"""Passes a follower's replacement for a lost segment to the leader, which alone can commit it.

The follower uploads the segment, and describes it in the object
``<root>/repairs/<topic id>-<partition>.json``. Every leader lists that folder regularly, and
deletes the descriptions that it has read. The functions raise StoreError.
"""

import re
from contextlib import suppress

from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.state.suspects import RepairOffer
from millstream_server.archive.manifests.format import CorruptManifestError, decode, encode
from millstream_server.archive.manifests.names import PartitionFolder, root_of
from millstream_server.archive.store.errors import MissingObjectError
from millstream_server.storage.model.errors import NewerFormatError
from millstream_server.storage.model.log_key import LogKey

_NAME = re.compile(r"([0-9a-f]{32})-([0-9]+)\.json")


async def send_offer(context: ArchiverContext, folder: PartitionFolder, offer: RepairOffer) -> None:
    """Store an offer, in place of any earlier one for the partition."""
    key = f"{_offers_folder(folder.root)}/{folder.topic_id.hex()}-{folder.partition}.json"
    await context.archive.store.put(key, encode(offer))


async def receive_offers(context: ArchiverContext) -> None:
    """Hand the offers for this broker's partitions to their repairs."""
    store = context.archive.store
    folder = _offers_folder(root_of(context.broker.cluster.image))
    for name in await context.names_in(folder):
        found = _NAME.fullmatch(name)
        if found is None:
            continue
        key = LogKey(bytes.fromhex(found[1]), int(found[2]))
        if key in context.progress.partitions:
            with suppress(MissingObjectError, CorruptManifestError, NewerFormatError):
                offer = decode(await store.get(f"{folder}/{name}"), RepairOffer)
                context.suspects.add(key, [offer.replaces], offer)
        elif key.topic_id in context.broker.cluster.image.topics:
            continue
        await store.delete([f"{folder}/{name}"])


def _offers_folder(root: str) -> str:
    return f"{root}/repairs"
