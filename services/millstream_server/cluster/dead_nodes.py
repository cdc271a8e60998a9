"""Detects that a node has died before the image shows it.

Clients ask for a leader or coordinator a few milliseconds after it dies. If librdkafka receives the
address of the dead node, it does not ask again for a second.
"""

import asyncio
from collections import defaultdict

from millstream_metadata.image import NodeState
from millstream_server.runtime.network.reconnect_probe import ReconnectProbe

# The delay before each probe. It lets more callers share the probe, and lets an exiting process
# close its remaining sockets.
_PAUSE_S = 0.005
_PROBE_MS = 100


class DeadNodes:
    """Probes nodes. Concurrent callers share one probe per node."""

    def __init__(self, own_id: int, probe: ReconnectProbe) -> None:
        self._own_id = own_id
        self._probe = probe
        # By node id: the number of probes started, and the number and result of the last completed
        # probe.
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
