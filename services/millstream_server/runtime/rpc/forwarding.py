"""Forwards a client's call to another node: a partition leader, a coordinator or the controller.

The call carries the client's principal, user groups, address and listener, and its timeout ends no
later than the client's deadline. ``Callers.identify`` restores the caller on the receiving node.
"""

from collections.abc import Awaitable, Callable
from typing import Any

import grpc

from millstream_metadata.security.principals import NODE_NAME
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.callers import (
    ANY_NODE,
    DIRECT,
    LISTENER,
    PRINCIPAL,
    USER_GROUPS,
    Caller,
)
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.runtime.transport.forwarding import CLIENT

# Up to this size, a call carries all of the client's user groups, so that an open stream also
# follows the ACLs that are added later. Above it, the call carries only those that an ACL names.
_ALL_GROUPS_BYTES_MAX = 1024
#: In Base64, this fits into the headers of a request.
NAMED_GROUPS_BYTES_MAX = 10 * 1024


def call_options(caller: Caller | None, timeout_s: float | None) -> dict[str, Any]:
    """Return the ``timeout`` and ``metadata`` arguments of a call on behalf of ``caller``, which is
    None if the node makes the call for itself. Raises ServiceError."""
    if caller is None:
        return {"timeout": timeout_s}
    if (remaining_s := caller.remaining_s()) is not None:
        timeout_s = remaining_s if timeout_s is None else min(timeout_s, remaining_s)
    metadata: list[tuple[str, str | bytes]] = [(CLIENT, caller.address), (DIRECT, "1")]
    # No ACLs apply to a node's own call, such as a coordinator's lookup of offsets.
    is_own_call = caller.node_id not in (None, ANY_NODE) and not caller.forwarded
    if principal := NODE_NAME if is_own_call else caller.principal:
        metadata.append((PRINCIPAL, principal.encode()))
    if caller.groups and not is_own_call and (groups := _encoded_groups(caller)):
        metadata.append((USER_GROUPS, groups))
    if caller.listener.name:
        metadata.append((LISTENER, caller.listener.name))
    return {"timeout": timeout_s, "metadata": tuple(metadata)}


def _encoded_groups(caller: Caller) -> bytes:
    encoded = "\n".join(caller.groups).encode()
    if len(encoded) <= _ALL_GROUPS_BYTES_MAX:
        return encoded
    named = caller.access.relevant_groups(caller.groups)
    encoded = "\n".join(named).encode()
    if len(encoded) > NAMED_GROUPS_BYTES_MAX:
        raise ServiceError(
            Reason.PERMISSION_DENIED,
            f"ACLs name {len(named)} user groups of {caller.principal}, and their names have more "
            f"than {NAMED_GROUPS_BYTES_MAX} bytes: give the permissions to fewer groups",
        )
    return encoded


async def forward[Response](
    method: Callable[..., Awaitable[Response]],
    request: Any,
    caller: Caller | None,
    timeout_s: float,
) -> Response:
    """Call a unary method of another node on behalf of ``caller``. Raises ServiceError."""
    try:
        return await method(request, **call_options(caller, timeout_s))
    except grpc.RpcError as error:
        is_inside = caller is not None and not caller.listener.name
        raise error_of(error, with_address=is_inside) from None
