"""Charges the partitions that a metadata write creates to the quota of its caller."""

from collections.abc import Awaitable, Callable

from millstream_metadata.image import Image
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.runtime.rpc.account import PARTITIONS
from millstream_server.runtime.rpc.callers import Caller

_UINT32_MAX = 2**32 - 1


async def within_quota(
    request: pb.ExecuteRequest,
    caller: Caller,
    image: Image,
    execute: Callable[[], Awaitable[pb.ExecuteResponse]],
    image_at: Callable[[int], Awaitable[Image]],
) -> pb.ExecuteResponse:
    """Execute a write. Raises ServiceError THROTTLED if it would create partitions while the
    caller's quota is exceeded. ``image_at`` waits for the image of a version.

    A batch is limited in place, so that it ends with the write that exceeds the quota.
    """
    count = _requested(request, image)
    if count is None:
        return await execute()
    account = caller.account
    await account.admit((PARTITIONS,), 0, caller.remaining_s())
    if request.HasField("topic_batch") and (left := account.available(PARTITIONS)) < _UINT32_MAX:
        request.topic_batch.partitions_max = int(max(0, left)) + 1
        count = min(count, request.topic_batch.partitions_max)
    # The charge precedes the write, so that concurrent requests cannot all pass.
    account.charge(PARTITIONS, count)
    try:
        response = await execute()
    except ServiceError as error:
        if not error.indeterminate:
            account.charge(PARTITIONS, -count)
        raise
    # Only the controller knows the default number of partitions.
    if request.HasField("auto_create_topic"):
        topic = (await image_at(response.version)).topic(request.auto_create_topic.name)
        if topic is not None:
            account.charge(PARTITIONS, len(topic.partitions) - count)
    elif request.HasField("topic_batch"):
        account.charge(PARTITIONS, response.topic_batch.created_partition_count - count)
    elif created := len(response.create_topic.topic.partitions):
        account.charge(PARTITIONS, created - count)
    return response


def _requested(request: pb.ExecuteRequest, image: Image) -> int | None:
    """Return the least number of partitions that a write creates, or None if it creates none."""
    kind = request.WhichOneof("kind")
    if kind == "auto_create_topic":
        return 1
    if kind == "topic_batch":
        return sum(_requested(write, image) or 0 for write in request.topic_batch.writes) or None
    if kind in ("create_assigned_topic", "create_assigned_partitions"):
        asked = getattr(request, kind).request
    elif kind in ("create_topic", "create_partitions"):
        asked = getattr(request, kind)
    else:
        return None
    if asked.validate_only:
        return None
    topic = image.topics.get(asked.topic_id) if kind.endswith("partitions") else None
    return max(1, int(asked.partition_count) - (0 if topic is None else len(topic.partitions)))
