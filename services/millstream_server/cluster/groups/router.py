"""Routes the calls of clients to the coordinators of their groups, which may be queues."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Any

from google.protobuf.message import Message

from millstream_metadata.image import Image, NodeState
from millstream_protocol.errors import Reason
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.coordinators import coordinator_of, ensure_shards, retry_while
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.runtime.network.channels import Dial, NodeChannels
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.forwarding import forward

#: Errors of a coordinator that does not have the group yet, or no longer has it.
GROUP_MOVES = frozenset({Reason.COORDINATOR_LOADING, Reason.NOT_COORDINATOR})


class CoordinatorRouter:
    """Finds the coordinator of a group, and keeps a connection to each coordinator."""

    def __init__(
        self,
        plane: MetadataPlane,
        node_id: int,
        config: ClusterConfig,
        dial: Dial,
        ensure: Callable[[MetadataPlane, int], Awaitable[Image]] = ensure_shards,
    ) -> None:
        """``ensure`` creates the shards on first use, within a timeout in milliseconds."""
        self._plane = plane
        self._node_id = node_id
        self._config = config
        self._channels = NodeChannels(dial)
        self._ensure = ensure

    async def ask[T](
        self,
        group_id: str,
        ask: Callable[[NodeState | None], Awaitable[T]],
        *,
        retried: Collection[Reason] = GROUP_MOVES,
        poll_ms: int = 0,
    ) -> T:
        """Call ``ask`` with the group's coordinator, or with None if that is this node. Retries for
        a limited time while the coordinator is being elected or loads the group. A long poll may
        meet a failover at any moment, so ``poll_ms`` extends that time."""
        now_s = asyncio.get_running_loop().time
        wait_s = (self._config.coordinator_wait_ms + poll_ms) / 1000
        end_s = now_s() + wait_s

        async def attempt() -> T:
            left_ms = max(1, round(1000 * (end_s - now_s())))
            _, owner = coordinator_of(await self._ensure(self._plane, left_ms), group_id)
            return await ask(None if owner.node_id == self._node_id else owner)

        return await retry_while(attempt, dict.fromkeys(retried, wait_s))

    async def forward(
        self,
        node: NodeState,
        path: str,
        request: Message,
        caller: Caller,
        timeout_s: float,
    ) -> bytes:
        """Make a unary call for a client, and return the serialised response. Raises
        ServiceError."""
        call: Callable[..., Awaitable[bytes]] = self.channel(node).unary_unary(path)
        data = request.SerializeToString()
        return await forward(call, data, caller, timeout_s)

    def channel(self, node: NodeState) -> Any:
        """Return the channel to a node."""
        return self._channels.to(node.node_id, node.address)

    async def close(self) -> None:
        """Close the connections."""
        await self._channels.close()
