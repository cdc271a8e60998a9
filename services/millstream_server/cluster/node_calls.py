"""Waits for a call to another node, for no longer than that node can respond."""

import asyncio
from collections.abc import Awaitable, Callable

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError

# How often a call checks whether its target has been fenced.
_FENCE_CHECK_S = 0.25


async def unless_fenced[T](call: Awaitable[T], node_id: int, image: Callable[[], Image]) -> T:
    """The result of a call to a node. Raises ServiceError UNAVAILABLE as soon as that node is
    fenced: if it is frozen, the call would otherwise wait for its timeout, long after failover."""
    pending = asyncio.ensure_future(call)
    try:
        while True:
            await asyncio.wait((pending,), timeout=_FENCE_CHECK_S)
            if pending.cancelled():  # ``NodeChannels`` has replaced the channel
                raise ServiceError(
                    Reason.UNAVAILABLE, f"the connection to node {node_id} was closed"
                )
            if pending.done():
                return pending.result()
            node = image().node(node_id)
            if node is None or node.fenced:
                raise ServiceError(
                    Reason.UNAVAILABLE, f"node {node_id} was fenced before it responded"
                )
    finally:
        pending.cancel()
