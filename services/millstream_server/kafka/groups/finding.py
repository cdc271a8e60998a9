"""FindCoordinator: names the Kafka listener of the node that owns the shard of a group or of a
transactional id."""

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
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.transactions.shards import ensure_transaction_shards
from millstream_server.kafka.protocol.messages.find_coordinator import (
    Coordinator,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
)
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import GROUP, TRANSACTIONAL_ID

_log = structlog.get_logger()
#: The resource that a key names, by the request's key type.
KEY_TYPES = {0: GROUP, 1: TRANSACTIONAL_ID}
_SHARE_GROUP = 2
_ENSURE_SHARDS = {GROUP: ensure_shards, TRANSACTIONAL_ID: ensure_transaction_shards}
_FIRST_VERSION_WITH_KEYS = 4
# The longest wait for the shards to be created, and then for them to have live owners.
_WAIT_MS = 2_000


class CoordinatorFinder:
    """Serves FindCoordinator from the image of this node."""

    def __init__(self, plane: MetadataPlane, dead_nodes: DeadNodes) -> None:
        self._dead_nodes = dead_nodes
        self._plane = plane
        # The coordinators whose missing listener has been logged: the node epoch by node id.
        self._warned: dict[int, int] = {}

    async def find(self, request: FindCoordinatorRequest, call: Call) -> FindCoordinatorResponse:
        """Serve FindCoordinator. The first request of each key type creates its internal topic."""
        several = call.version >= _FIRST_VERSION_WITH_KEYS
        keys = list(dict.fromkeys(request.coordinator_keys)) if several else [request.key]
        found = await self._of_keys(request.key_type, keys, call)
        if several:
            return FindCoordinatorResponse(coordinators=found)
        (coordinator,) = found
        return FindCoordinatorResponse(
            error_code=coordinator.error_code,
            error_message=coordinator.error_message,
            node_id=coordinator.node_id,
            host=coordinator.host,
            port=coordinator.port,
        )

    async def _of_keys(self, key_type: int, keys: Sequence[str], call: Call) -> list[Coordinator]:
        if not keys:  # a caller whose keys are all denied must not create the shards
            return []
        if key_type not in KEY_TYPES:
            why = f"key type {key_type} is not known"
            if key_type == _SHARE_GROUP:
                why = "the state of a share group is at its group coordinator: use key type 0"
            return _rejected(keys, ErrorCode.INVALID_REQUEST, why, call)
        try:
            image = await _ENSURE_SHARDS[KEY_TYPES[key_type]](self._plane, _WAIT_MS)
        except ServiceError as error:
            code = ErrorCode.COORDINATOR_NOT_AVAILABLE
            return [_no_coordinator(key, code, error.message) for key in keys]
        shards = set(map(image.shard_of_group, keys))
        with contextlib.suppress(TimeoutError, ServiceError):
            async with asyncio.timeout(_WAIT_MS / 1000):
                while await self._lacks_owner(
                    [lease for lease in image.shards if lease.shard in shards]
                ):
                    image = await self._plane.wait_for_version(image.version + 1)
        return [self._of_key(self._plane.image, key, call.listener) for key in keys]

    async def _lacks_owner(self, leases: Sequence[ShardLease]) -> bool:
        for owner in map(self._plane.image.node, {lease.owner_id for lease in leases}):
            if owner is None or await self._dead_nodes.is_dead(owner):
                return True
        return False

    def _of_key(self, image: Image, key: str, listener: str) -> Coordinator:
        try:
            _, owner = coordinator_of(image, key)
        except ServiceError as error:
            return _no_coordinator(key, ErrorCode.COORDINATOR_NOT_AVAILABLE, error.message)
        found = owner.listener(listener)
        if found.kafka_port:
            return Coordinator(
                key=key, node_id=owner.node_id, host=found.kafka_host, port=found.kafka_port
            )
        if listener:  # ListenerWarnings logs this case
            why = (
                f"the coordinator, node {owner.node_id}, has no listener {listener} in "
                "kafka.listener"
            )
            return _no_coordinator(key, ErrorCode.COORDINATOR_NOT_AVAILABLE, why)
        if self._warned.get(owner.node_id) != owner.epoch:
            self._warned[owner.node_id] = owner.epoch
            _log.warning(
                "Kafka clients cannot reach a coordinator: it has no Kafka listener",
                action="set kafka.listener on every coordinator",
                key=shortened(key),
                target_node_id=owner.node_id,
            )
        why = f"the coordinator, node {owner.node_id}, has no kafka.listener"
        return _no_coordinator(key, ErrorCode.COORDINATOR_NOT_AVAILABLE, why)


def _rejected(keys: Sequence[str], code: ErrorCode, why: str, call: Call) -> list[Coordinator]:
    """Log the reason too, because most clients show only the name of the code."""
    _log.warning(
        "rejected a Kafka client's FindCoordinator request",
        reason=why,
        client_id=shortened(call.client_id),
        host=call.host,
    )
    return [_no_coordinator(key, code, why) for key in keys]


def _no_coordinator(key: str, code: ErrorCode, why: str) -> Coordinator:
    return Coordinator(key=key, node_id=-1, port=-1, error_code=code, error_message=why)
