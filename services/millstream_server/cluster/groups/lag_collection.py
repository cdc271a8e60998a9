"""Collects the lag of groups from their coordinators, for `DescribeLag`."""

from collections.abc import Awaitable, Callable

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_metadata.image import Image, NodeState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.coordinators import check_group_id
from millstream_server.cluster.fan_out import ask_each

_NAMED_GROUPS_MAX = 10_000

Ask = Callable[[NodeState, pb.DescribeLagRequest], Awaitable[pb.DescribeLagResponse]]


async def collect_lag(
    image: Image, request: pb.DescribeLagRequest, ask: Ask
) -> pb.DescribeLagResponse:
    """Ask the coordinators that may have the requested groups, and merge their responses. Raises
    ServiceError for an invalid request."""
    if len(request.group_ids) > _NAMED_GROUPS_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"group_ids: at most {_NAMED_GROUPS_MAX} are accepted"
        )
    for group_id in request.group_ids:
        check_group_id(group_id)
    requests = _requests_by_owner(image, request)
    owners = [image.nodes[owner_id] for owner_id in requests if owner_id is not None]
    responses, failures = await ask_each(owners, lambda node: ask(node, requests[node.node_id]))
    # A shard that moves meanwhile may be described by two coordinators.
    groups = {group.group_id: group for response in responses.values() for group in response.groups}
    sentences = [f"coordinator {node_id} {failures[node_id]}" for node_id in sorted(failures)]
    sentences += (
        sentence for _, response in sorted(responses.items()) for sentence in response.failures
    )
    if None in requests:
        sentences.append("some groups currently have no coordinator")
    return pb.DescribeLagResponse(
        groups=[groups[group_id] for group_id in sorted(groups)],
        history_interval_ms=max(
            (response.history_interval_ms for response in responses.values()), default=0
        ),
        failures=sentences,
    )


def _requests_by_owner(
    image: Image, request: pb.DescribeLagRequest
) -> dict[int | None, pb.DescribeLagRequest]:
    """Return the request for each coordinator. The key None stands for shards without an owner."""
    if not image.shards:  # The first group may have just been created through another node.
        return {node.node_id: request for node in image.nodes.values() if node.may_coordinate}
    owners = [lease.owner_id if image.node(lease.owner_id) else None for lease in image.shards]
    if not request.group_ids:
        return dict.fromkeys(owners, request)
    group_ids: dict[int | None, list[str]] = {}
    for group_id in dict.fromkeys(request.group_ids):
        shard = image.shard_of_group(group_id)
        assert shard is not None
        group_ids.setdefault(owners[shard], []).append(group_id)
    return {
        owner_id: pb.DescribeLagRequest(
            group_ids=owned, topic=request.topic, include_partitions=request.include_partitions
        )
        for owner_id, owned in group_ids.items()
    }
