"""FindCoordinator: names the Kafka listener of the node that owns a group's shard."""

import asyncio
import contextlib
from collections.abc import Sequence

import structlog

from millstream_metadata.image import Image, ShardLease
from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.shortening import shortened
from millstream_server.cluster.coordinators import coordinator_of, ensure_shards
from millstream_server.cluster.dead_nodes import DeadNodes
from millstream_server.cluster.listener_addresses import version_problem
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.kafka.protocol.messages.find_coordinator import (
    Coordinator,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
)
from millstream_server.kafka.protocol.route import Call

_log = structlog.get_logger()
_GROUP = 0
# The error for each unsupported key type. After other codes, clients retry until they time out.
_UNSUPPORTED = {
    1: (
        ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        "transactions are not supported; leave transactional.id unset",
    ),
    2: (ErrorCode.INVALID_REQUEST, "share groups are not supported"),
}
_FIRST_VERSION_WITH_KEYS = 4
# The longest wait for the shards to be created, and then for them to have live owners.
_WAIT_MS = 2_000


class CoordinatorFinder:
    """Serves FindCoordinator from the image of this node."""

    def __init__(self, plane: MetadataPlane, dead_nodes: DeadNodes) -> None:
        self._dead_nodes = dead_nodes
        self._plane = plane
        # The coordinators whose missing listener has been logged: the node epoch by node id.
        self._told: dict[int, int] = {}

    async def find(self, request: FindCoordinatorRequest, call: Call) -> FindCoordinatorResponse:
        """Serve FindCoordinator. The first request creates the topic that stores groups."""
        several = call.version >= _FIRST_VERSION_WITH_KEYS
        keys = list(dict.fromkeys(request.coordinator_keys)) if several else [request.key]
        if request.key_type == _GROUP:
            found = await self._of_groups(keys, call.listener)
        else:
            unknown = ErrorCode.INVALID_REQUEST, f"key type {request.key_type} is not known"
            code, why = _UNSUPPORTED.get(request.key_type, unknown)
            _log.warning(
                "refused to find a coordinator for a Kafka client",
                reason=why,
                client_id=shortened(call.client_id),
                host=call.host,
            )
            found = [_nobody(key, code, why) for key in keys]
        if several:
            return FindCoordinatorResponse(coordinators=found)
        (one,) = found
        return FindCoordinatorResponse(
            error_code=one.error_code,
            error_message=one.error_message,
            node_id=one.node_id,
            host=one.host,
            port=one.port,
        )

    async def _of_groups(self, group_ids: Sequence[str], listener: str) -> list[Coordinator]:
        if not group_ids:  # a caller whose groups are all denied must not create the shards
            return []
        try:
            image = await ensure_shards(self._plane, _WAIT_MS)
        except ServiceError as error:
            code = ErrorCode.COORDINATOR_NOT_AVAILABLE
            return [_nobody(group_id, code, error.message) for group_id in group_ids]
        shards = set(map(image.shard_of_group, group_ids))
        with contextlib.suppress(TimeoutError, ServiceError):
            async with asyncio.timeout(_WAIT_MS / 1000):
                while await self._lacks_owner([one for one in image.shards if one.shard in shards]):
                    image = await self._plane.wait_for_version(image.version + 1)
        return [self._of_group(self._plane.image, group_id, listener) for group_id in group_ids]

    async def _lacks_owner(self, leases: Sequence[ShardLease]) -> bool:
        for owner in map(self._plane.image.node, {one.owner_id for one in leases}):
            if owner is None or await self._dead_nodes.is_dead(owner):
                return True
        return False

    def _of_group(self, image: Image, group_id: str, listener: str) -> Coordinator:
        try:
            _, owner = coordinator_of(image, group_id)
        except ServiceError as error:
            return _nobody(group_id, ErrorCode.COORDINATOR_NOT_AVAILABLE, error.message)
        found = owner.listener(listener)
        if found.kafka_port:
            return Coordinator(
                key=group_id, node_id=owner.node_id, host=found.kafka_host, port=found.kafka_port
            )
        if listener:  # ListenerWarnings logs this case
            why = version_problem(image, listener) or (
                f"the group's coordinator, node {owner.node_id}, has no listener {listener} in "
                "kafka.listener"
            )
            return _nobody(group_id, ErrorCode.COORDINATOR_NOT_AVAILABLE, why)
        if self._told.get(owner.node_id) != owner.epoch:
            self._told[owner.node_id] = owner.epoch
            _log.warning(
                "Kafka clients cannot use a group: its coordinator has no Kafka listener",
                action="set kafka.listener on every coordinator",
                group=shortened(group_id),
                target_node_id=owner.node_id,
            )
        why = f"the group's coordinator, node {owner.node_id}, has no kafka.listener"
        return _nobody(group_id, ErrorCode.COORDINATOR_NOT_AVAILABLE, why)


def _nobody(key: str, code: ErrorCode, why: str) -> Coordinator:
    return Coordinator(key=key, node_id=-1, port=-1, error_code=code, error_message=why)
