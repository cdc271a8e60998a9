"""Forwards a client's call to another node: a partition leader, a coordinator or the controller.

The call carries the client's principal and address, and its timeout ends no later than the client's
deadline. ``Callers.identify`` restores the caller on the receiving node.
"""

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import grpc

from millstream.transport.forwarding import CLIENT
from millstream_server.runtime.rpc.callers import DIRECT, PRINCIPAL, Caller
from millstream_server.runtime.rpc.errors import error_of

_Response = TypeVar("_Response")


def call_options(caller: Caller | None, timeout_s: float | None) -> dict[str, Any]:
    """Return the ``timeout`` and ``metadata`` arguments of a call on behalf of ``caller``, which is
    None if the node makes the call for itself."""
    if caller is None:
        return {"timeout": timeout_s}
    if (remaining_s := caller.remaining_s()) is not None:
        timeout_s = remaining_s if timeout_s is None else min(timeout_s, remaining_s)
    metadata: list[tuple[str, str | bytes]] = [(CLIENT, caller.address), (DIRECT, "1")]
    if caller.principal:
        metadata.append((PRINCIPAL, caller.principal.encode()))
    return {"timeout": timeout_s, "metadata": tuple(metadata)}


async def forward(
    method: Callable[..., Awaitable[_Response]],
    request: Any,
    caller: Caller | None,
    timeout_s: float,
) -> _Response:
    """Call a unary method of another node on behalf of ``caller``. Raises ServiceError."""
    try:
        return await method(request, **call_options(caller, timeout_s))
    except grpc.RpcError as error:
        raise error_of(error) from None
