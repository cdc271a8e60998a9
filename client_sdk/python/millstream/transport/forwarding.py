"""Calls that one server forwards to another for a client.

All of them travel on one connection. Each names its client, so that the second server divides its
time among the clients, and a light client does not wait behind the calls of the busy ones.
"""

import asyncio
from contextvars import ContextVar
from typing import Any

#: The metadata key with the client's address in a forwarded call.
CLIENT = "millstream-client"
#: The address of the client that the current task works for, and the deadline of its call.
origin: ContextVar[tuple[str, float | None] | None] = ContextVar("origin", default=None)


def forwarding(timeout_s: float | None, *metadata: tuple[str, str]) -> dict[str, Any]:
    """The ``timeout`` and ``metadata`` of a call that the current task forwards. The client's
    address is added to the metadata, and the call gets no more time than its client has left."""
    if (found := origin.get()) is None:
        return {"timeout": timeout_s, "metadata": metadata}
    peer, deadline_s = found
    if deadline_s is not None:
        left_s = max(0.0, deadline_s - asyncio.get_running_loop().time())
        timeout_s = left_s if timeout_s is None else min(timeout_s, left_s)
    return {"timeout": timeout_s, "metadata": ((CLIENT, peer), *metadata)}
