"""Finds the coordinator of a group or a transactional id: the owner of its shard."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from millstream_metadata.image import OFFSETS_TOPIC, Image, NodeState, ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.metadata_plane import MetadataPlane

# The longest string of Kafka's protocol.
_GROUP_ID_BYTES_MAX = 32_767

_POLL_S = 0.02


def check_group_id(group_id: str) -> None:
    """Raises ServiceError INVALID_GROUP_ID."""
    size = len(group_id.encode())
    if not 0 < size <= _GROUP_ID_BYTES_MAX:
        raise ServiceError(
            Reason.INVALID_GROUP_ID,
            f"group_id is {size} bytes long, but must be 1 to {_GROUP_ID_BYTES_MAX}",
        )


async def ensure_shards(plane: MetadataPlane, timeout_ms: int) -> Image:
    """Return an image that has shards, creating ``__consumer_offsets`` on first use. Raises
    ServiceError COORDINATOR_LOADING while the topic cannot be created yet."""
    if plane.image.shards:
        return plane.image
    request = pb.ExecuteRequest(ensure_offsets_topic=pb.EnsureOffsetsTopic())
    return await ensure_topic(plane, OFFSETS_TOPIC, request, timeout_ms)


async def ensure_topic(
    plane: MetadataPlane, name: str, request: pb.ExecuteRequest, timeout_ms: int
) -> Image:
    """Execute a request that creates an internal topic, and return an image that has the topic."""
    try:
        response = await plane.execute(request, timeout_ms=timeout_ms)
    except ServiceError as error:
        if error.reason == Reason.LEADER_NOT_AVAILABLE:
            raise ServiceError(Reason.COORDINATOR_LOADING, error.message) from None
        raise
    image = await plane.wait_for_version(response.version)
    if name not in image.topic_ids:
        raise ServiceError(Reason.COORDINATOR_LOADING, f"the topic {name} is being created")
    return image


def coordinator_of(image: Image, group_id: str) -> tuple[ShardLease, NodeState]:
    """The group's shard and its owner; the image must have shards. Raises ServiceError
    COORDINATOR_LOADING if the shard has no owner."""
    number = image.shard_of_group(group_id)
    assert number is not None
    lease = image.shards[number]
    return lease, owner_of(image, lease)


def owner_of(image: Image, lease: ShardLease) -> NodeState:
    """The owner of a shard. Raises ServiceError COORDINATOR_LOADING if it has none."""
    owner = image.node(lease.owner_id)
    if owner is None:
        raise ServiceError(
            Reason.COORDINATOR_LOADING, f"shard {lease.shard} currently has no coordinator"
        )
    return owner


async def retry_while[T](attempt: Callable[[], Awaitable[T]], wait_s: Mapping[Reason, float]) -> T:
    """Repeat a request to a coordinator that is being elected or is loading its groups. ``wait_s``
    has the reasons to retry, each with the seconds after which its error is raised."""
    now_s = asyncio.get_running_loop().time
    start_s = now_s()
    while True:
        try:
            return await attempt()
        except ServiceError as error:
            if now_s() - start_s >= wait_s.get(error.reason, 0):
                raise
        await asyncio.sleep(_POLL_S)
