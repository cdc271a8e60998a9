"""The shards of transactional ids, which are created on first use.

A transactional id belongs to the shard that a group with the same id would have, and the same lease
covers both kinds of shard. ``coordinator_of`` therefore finds the coordinator of either.
"""

from millstream_metadata.image import TRANSACTIONS_TOPIC, Image
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.coordinators import ensure_shards, ensure_topic
from millstream_server.cluster.metadata_plane import MetadataPlane

_BARRIER_TIMEOUT_MS = 5_000


async def image_with_shards(plane: MetadataPlane) -> Image | None:
    """Return an image with the shards of transactional ids, or None if the cluster has never had a
    transactional producer. Raises ServiceError if the quorum cannot confirm that."""
    image = plane.image
    if not image.transaction_shards:  # Another node may have just created them.
        image = await plane.read_barrier(timeout_ms=_BARRIER_TIMEOUT_MS)
    return image if image.transaction_shards else None


async def ensure_transaction_shards(plane: MetadataPlane, timeout_ms: int) -> Image:
    """Return an image with the shards of transactional ids, creating ``__transaction_state`` on
    first use. Raises ServiceError COORDINATOR_LOADING while the topic cannot be created yet."""
    if plane.image.transaction_shards:
        return plane.image
    await ensure_shards(plane, timeout_ms)
    request = pb.ExecuteRequest(ensure_transactions_topic=pb.EnsureTransactionsTopic())
    return await ensure_topic(plane, TRANSACTIONS_TOPIC, request, timeout_ms)
