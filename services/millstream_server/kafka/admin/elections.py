"""ElectLeaders."""

from collections.abc import Iterable

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.elections import ELECTIONS_MAX
from millstream_metadata.image import Image
from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.kafka.admin.changes import Change, Changes, errors_into
from millstream_server.kafka.admin.partition_results import (
    PartitionName,
    by_topic,
    copy_errors,
    find_partition,
    portions,
)
from millstream_server.kafka.protocol.messages.elect_leaders import (
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import TOPIC, Operation

_PREFERRED = 0
_UNCLEAN = 1
_KINDS = {_PREFERRED: public.ELECTION_KIND_PREFERRED, _UNCLEAN: public.ELECTION_KIND_UNCLEAN}


async def elect_leaders(
    changes: Changes, request: ElectLeadersRequest, call: Call
) -> ElectLeadersResponse:
    """Hold elections in the partitions that are named, or in all that need one. In the latter case,
    the response omits the topics that the caller may not describe."""
    kind = request.election_type
    if kind not in _KINDS:
        return ElectLeadersResponse(error_code=ErrorCode.INVALID_REQUEST)
    change = await changes.begin(call, request.timeout_ms)
    if request.topic_partitions is not None:
        places = [
            (topic.topic, number)
            for topic in request.topic_partitions
            for number in topic.partitions
        ]
    else:
        try:
            places = _in_need(change.image, kind)
        except ServiceError as error:
            return ElectLeadersResponse(error_code=error.reason.kafka_code)
    results = {place: PartitionResult(partition_id=place[1]) for place in places}
    targets = {}
    for place, result in results.items():
        with errors_into(result):
            topic_id, partition = find_partition(change.image, place)
            targets[place] = public.ElectionTarget(topic_id=topic_id, partition=partition.number)
    for portion in portions(targets, ELECTIONS_MAX):
        theirs = [results[place] for place in portion]
        with errors_into(*theirs):
            copy_errors((await _elect(change, kind, portion.values())).results, theirs)
    for result in results.values():
        if kind == _PREFERRED and result.error_code == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE:
            result.error_code = ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
    return ElectLeadersResponse(
        replica_election_results=[
            ReplicaElectionResult(topic=name, partition_result=found)
            for name, found in by_topic(results)
            if request.topic_partitions is not None
            or call.caller.access.permits(TOPIC, name, Operation.DESCRIBE)
        ]
    )


def _in_need(image: Image, kind: int) -> list[PartitionName]:
    """Return the partitions that need an election. This includes those whose election will fail,
    because Kafka reports them."""
    return [
        (topic.name, partition.number)
        for topic in image.topics.values()
        for partition in topic.partitions
        if (
            partition.leader_id is None
            if kind == _UNCLEAN
            else partition.leader_id != partition.preferred_leader_id
        )
    ]


async def _elect(
    change: Change, kind: int, targets: Iterable[public.ElectionTarget]
) -> public.ElectLeadersResponse:
    grpc_request = public.ElectLeadersRequest(kind=_KINDS[kind], partitions=targets)

    async def work() -> public.ElectLeadersResponse:
        return (await change.execute(pb.ExecuteRequest(elect_leaders=grpc_request))).elect_leaders

    return await change.audited(grpc_request, work)
