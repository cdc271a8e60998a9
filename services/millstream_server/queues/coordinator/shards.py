"""Creates the shards of queues on first use.

A queue belongs to the shard that a consumer group with the same id would have, and the same lease
covers both kinds of shard. ``coordinator_of`` therefore finds the coordinator of either.
"""

from millstream_metadata.image import SHARE_GROUPS_TOPIC, Image
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.coordinators import ensure_shards, ensure_topic
from millstream_server.cluster.metadata_plane import MetadataPlane


async def ensure_queue_shards(plane: MetadataPlane, timeout_ms: int) -> Image:
    """Return an image with the shards of queues, creating ``__share_group_state`` on first use.
    Raises ServiceError COORDINATOR_LOADING while the topic cannot be created yet."""
    if plane.image.queue_shards:
        return plane.image
    await ensure_shards(plane, timeout_ms)
    request = pb.ExecuteRequest(ensure_share_groups_topic=pb.EnsureShareGroupsTopic())
    return await ensure_topic(plane, SHARE_GROUPS_TOPIC, request, timeout_ms)
