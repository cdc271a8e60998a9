"""AlterPartitionReassignments and ListPartitionReassignments."""

from collections.abc import Iterable, Sequence

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.reassignments import REASSIGNMENTS_MAX
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.kafka.admin.changes import Change, Changes, check_replica_ids, errors_into
from millstream_server.kafka.admin.partition_results import (
    PartitionName,
    by_topic,
    copy_errors,
    find_partition,
    portions,
)
from millstream_server.kafka.protocol.messages import alter_partition_reassignments as alter
from millstream_server.kafka.protocol.messages import list_partition_reassignments as ongoing
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import TOPIC


async def alter_reassignments(
    changes: Changes, request: alter.AlterPartitionReassignmentsRequest, call: Call
) -> alter.AlterPartitionReassignmentsResponse:
    """Start or cancel reassignments. If a partition is named twice, the last entry applies."""
    change = await changes.begin(call, request.timeout_ms)
    any_factor = request.allow_replication_factor_change
    requested = {
        (topic.name, partition.partition_index): partition.replicas
        for topic in request.topics
        for partition in topic.partitions
    }
    results = {}
    moves = {}
    for place, replicas in requested.items():
        results[place] = alter.ReassignablePartitionResponse(partition_index=place[1])
        with errors_into(results[place]):
            moves[place] = _move(change.image, place, replicas, any_factor=any_factor)
    for portion in portions(moves, REASSIGNMENTS_MAX):
        theirs = [results[place] for place in portion]
        with errors_into(*theirs):
            copy_errors((await _reassign(change, portion.values())).results, theirs)
    return alter.AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=any_factor,
        responses=[
            alter.ReassignableTopicResponse(name=name, partitions=found)
            for name, found in by_topic(results)
        ],
    )


def _move(
    image: Image, place: PartitionName, replicas: Sequence[int] | None, *, any_factor: bool
) -> public.PartitionReassignment:
    """An entry without ``replicas`` cancels the reassignment."""
    topic_id, partition = find_partition(image, place)
    if replicas is not None:
        check_replica_ids(replicas)
        if not any_factor and len(replicas) != len(partition.target):
            raise ServiceError(
                Reason.INVALID_REPLICATION_FACTOR,
                "the request does not allow the replication factor to change from "
                f"{len(partition.target)} to {len(replicas)}",
            )
    return public.PartitionReassignment(
        topic_id=topic_id, partition=partition.number, replica_ids=replicas
    )


async def _reassign(
    change: Change, moves: Iterable[public.PartitionReassignment]
) -> public.AlterPartitionReassignmentsResponse:
    grpc_request = public.AlterPartitionReassignmentsRequest(partitions=moves)

    async def work() -> public.AlterPartitionReassignmentsResponse:
        write = pb.ExecuteRequest(alter_partition_reassignments=grpc_request)
        return (await change.execute(write)).alter_partition_reassignments

    return await change.audited(grpc_request, work)


async def list_reassignments(
    plane: MetadataPlane,
    images: FreshImages,
    request: ongoing.ListPartitionReassignmentsRequest,
    call: Call,
) -> ongoing.ListPartitionReassignmentsResponse:
    """List the reassignments in progress. The image must be current, because an operator who sees
    none may shut a broker down."""
    if not await images.catch_up():
        return ongoing.ListPartitionReassignmentsResponse(
            error_code=ErrorCode.NOT_CONTROLLER, error_message="the controller is not responding"
        )
    wanted = {
        (topic.name, number) for topic in request.topics or () for number in topic.partition_indexes
    }
    moving = {
        (topic.name, partition.number): ongoing.OngoingPartitionReassignment(
            partition_index=partition.number,
            replicas=(*partition.target, *partition.removing),
            adding_replicas=partition.adding,
            removing_replicas=partition.removing,
        )
        for topic in plane.image.topics.values()
        if call.caller.access.permits(TOPIC, topic.name)
        for partition in topic.partitions
        if partition.reassignment is not None
        and (request.topics is None or (topic.name, partition.number) in wanted)
    }
    return ongoing.ListPartitionReassignmentsResponse(
        topics=[
            ongoing.OngoingTopicReassignment(name=name, partitions=found)
            for name, found in by_topic(moving)
        ]
    )
