"""Delays the response to an election or a drain until its handovers have moved the leaders."""

from collections.abc import Awaitable, Callable

import structlog

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.elections import omit_failed, set_error
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb

_log = structlog.get_logger()
#: Returns the node's image once it has at least this version. Raises ServiceError.
ImageAt = Callable[[int], Awaitable[Image]]


async def await_leader_moves(
    request: pb.ExecuteRequest, response: pb.ExecuteResponse, image_at: ImageAt
) -> None:
    """Wait for the handovers that a write has begun, if any, and put their outcome into its
    response. Raises ServiceError."""
    election = request.elect_leaders
    if request.HasField("drain_broker"):
        image = await image_at(response.version)
        while _is_draining(image, request.drain_broker.node_id):
            image = await image_at(image.version + 1)
        response.version = response.drain_broker.version = image.version
    elif election.kind == public.ELECTION_KIND_PREFERRED and not election.validate_only:
        image = await image_at(response.version)
        for result in response.elect_leaders.results:
            if not result.error:
                image = await _await_election(result, image, image_at)
        if not election.partitions:
            count = len(response.elect_leaders.results)
            omit_failed(response.elect_leaders.results)
            if failed_count := count - len(response.elect_leaders.results):
                _log.warning(
                    "preferred leaders did not catch up or failed, and were not elected",
                    partition_count=failed_count,
                )
        response.version = response.elect_leaders.version = image.version


def _is_draining(image: Image, node_id: int) -> bool:
    return any(partition.handover for _, partition in image.partitions_led_by(node_id))


async def _await_election(result: public.ElectionResult, image: Image, image_at: ImageAt) -> Image:
    while True:
        partition = image.partition(result.topic_id, result.partition)
        if partition is None or partition.leader_id == result.leader_id:
            return image
        if partition.handover is None:
            break
        image = await image_at(image.version + 1)
    message = f"replica {result.leader_id} did not catch up in time, or a broker failed"
    set_error(result, ServiceError(Reason.ELIGIBLE_LEADERS_NOT_AVAILABLE, message))
    result.ClearField("leader_id")
    if partition.leader_id is not None:
        result.leader_id = partition.leader_id
    return image
