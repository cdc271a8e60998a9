"""The parts of a broker that erasures use, and the calls to the other brokers."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from random import Random
from typing import Any

from msgspec import Struct

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import Routing, not_ready
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.runtime.rpc.forwarding import forward

_TIMEOUT_S = 30.0
_DESCRIBE_S = 5.0
_RETRY_S = 0.2
# Limits the retries if the leader never stops changing. The number is arbitrary.
_LEADER_EPOCHS_MAX = 8
_FAILOVERS = frozenset(
    {
        Reason.UNAVAILABLE,
        Reason.NODE_SHUTTING_DOWN,
        Reason.NOT_LEADER,
        Reason.FENCED_LEADER_EPOCH,
        Reason.OFFSET_NOT_AVAILABLE,
    }
)


class ErasureContext(Struct, frozen=True):
    """The calls are methods of ``BrokerErasureService``, and raise ServiceError."""

    replicas: Replicas
    routing: Routing
    peers: Peers
    random: Random
    #: Serves a call on this broker.
    serve: Callable[[str, Any], Awaitable[Any]]

    @property
    def image(self) -> Image:
        """The newest image that this broker has."""
        return self.routing.image

    async def call(
        self, node_id: int, method: str, request: Any, timeout_s: float = _TIMEOUT_S
    ) -> Any:
        """Call a broker, which may be this one."""
        if node_id == self.routing.node_id:
            return await self.serve(method, request)
        remote = getattr(self.peers.erasure_stub(self.image, node_id), method)
        call = forward(remote, request, None, timeout_s)
        return await unless_fenced(call, node_id, lambda: self.image)

    async def call_leader(
        self, topic: str, partition: int, method: str, request: Any, timeout_s: float = _TIMEOUT_S
    ) -> Any:
        """Call a partition's leader, and wait for each failover as long as a search does. A scan
        often meets a second one, when the preferred leader returns."""
        broker = self.replicas.context
        deadline_ms = 0
        epochs: set[int | None] = set()
        while self.image.backups.is_importing and self.image.topic(topic) is None:
            with suppress(ServiceError):
                await broker.cluster.wait_for_version(self.image.version + 1)
            await asyncio.sleep(_RETRY_S)
        while True:
            state = self.routing.topic(topic)
            try:
                leader_id = self.routing.leader(state, partition)
                return await self.call(leader_id, method, request, timeout_s)
            except ServiceError as error:
                now_ms = broker.clock.monotonic_ms()
                current = self.image.partition(state.topic_id, partition)
                epoch = current.leader_epoch if current else None
                if epoch not in epochs and len(epochs) < _LEADER_EPOCHS_MAX:
                    epochs.add(epoch)
                    deadline_ms = now_ms + broker.config.search_failover_ms
                if now_ms >= deadline_ms or not (not_ready(error) or error.reason in _FAILOVERS):
                    raise
            await asyncio.sleep(_RETRY_S)

    async def describe_brokers(
        self, topic_ids: Iterable[bytes] = ()
    ) -> dict[int, pb.DescribeErasingResponse | None]:
        """Return the response of every registered broker, or None for a broker that is down."""
        request = pb.DescribeErasingRequest(topic_ids=topic_ids)
        nodes = self.image.nodes

        async def describe(node_id: int) -> Any:
            try:
                return await self.call(node_id, "DescribeErasing", request, _DESCRIBE_S)
            except ServiceError:
                return None

        ids = sorted(node_id for node_id, node in nodes.items() if "broker" in node.roles)
        return dict(zip(ids, await asyncio.gather(*map(describe, ids)), strict=True))
