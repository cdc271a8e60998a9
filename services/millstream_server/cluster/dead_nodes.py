"""Finds out that a node has died, before the image says so.

Clients ask for a leader or coordinator a few milliseconds after its death. If it is told the dead
one, librdkafka does not ask again for a second.
"""

import asyncio
from collections import defaultdict

from millstream_metadata.image import NodeState
from millstream_server.runtime.network.reconnect_probe import ReconnectProbe

# Before each probe: callers gather, and a process that ends closes the rest of its sockets.
_PAUSE_S = 0.005
_PROBE_MS = 100


class DeadNodes:
    """Callers share one probe of a node at a time."""

    def __init__(self, own_id: int, probe: ReconnectProbe) -> None:
        self._own_id = own_id
        self._probe = probe
        # By node id: how many probes have begun; number and result of the last one that ended.
        self._begun: dict[int, int] = defaultdict(int)
        self._ended: dict[int, tuple[int, bool]] = defaultdict(lambda: (0, False))
        self._probing: dict[int, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def is_dead(self, node: NodeState) -> bool:
        """True if the node's host refused a connection after this call began."""
        node_id = node.node_id
        if node_id == self._own_id:
            return False
        needed = self._begun[node_id] + 1
        async with self._probing[node_id]:
            if self._ended[node_id][0] < needed:
                await asyncio.sleep(_PAUSE_S)
                self._begun[node_id] += 1
                refused = await self._probe.is_refused(node.host, node.port, _PROBE_MS)
                self._ended[node_id] = self._begun[node_id], refused
            return self._ended[node_id][1]
