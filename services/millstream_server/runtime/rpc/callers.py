"""Identifies the caller of a request.

A node is identified by its certificate, never by the content of a message (CVE-2018-1288). Only a
node may make a call on behalf of a client.
"""

import asyncio
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any, NamedTuple

import grpc

from millstream.transport.forwarding import CLIENT
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.network.node_name import named_node

Context = grpc.aio.ServicerContext[Any, Any]

#: The metadata key with the client's principal in a forwarded call. ``CLIENT`` has its address.
PRINCIPAL = "millstream-principal-bin"
#: The metadata key of a call that must not be forwarded to a group's coordinator.
DIRECT = "millstream-direct"
#: The principal of a caller without a certificate.
ANONYMOUS = ""
#: The node id of every caller of a plaintext gRPC port, where any caller could be any node.
ANY_NODE = 0
# The user agent of the released Python SDK, which finds coordinators itself.
_SDK_AGENT = "millstream-python"


class Caller(NamedTuple):
    """The client or node that made a call, on any protocol."""

    #: The first name in the caller's certificate, or ``ANONYMOUS``.
    principal: str
    #: The caller's address: ``ipv4:HOST:PORT`` for gRPC and Connect, ``HOST`` for Kafka's protocol.
    address: str
    #: The node at the other end of the connection; None if the call came directly from a client.
    node_id: int | None = None
    #: The event loop time at which the caller stops waiting.
    deadline_s: float | None = None
    #: True if a node forwarded the call. The principal and the address are then the client's.
    forwarded: bool = False
    #: True if the caller finds a group's coordinator itself, and expects NOT_COORDINATOR elsewhere.
    direct: bool = False

    @property
    def from_node(self) -> bool:
        """True if a node of this cluster sent the call, for itself or for a client."""
        return self.node_id is not None

    def check_is_node(self, node_id: int) -> None:
        """Raise ServiceError PERMISSION_DENIED unless the node with this id sent the call."""
        if self.node_id not in (node_id, ANY_NODE):
            raise ServiceError(
                Reason.PERMISSION_DENIED, f"the certificate does not belong to node {node_id}"
            )

    def remaining_s(self) -> float | None:
        """Return the time until the deadline, or None if the call has no deadline."""
        if self.deadline_s is None:
            return None
        return max(0.0, self.deadline_s - asyncio.get_running_loop().time())


class Callers:
    """Identifies the callers of a gRPC port."""

    def __init__(self, cluster_id: str | None = None) -> None:
        """With a ``cluster_id``, a caller is a node only if it has the certificate of a node of
        that cluster. Without one, the port is plaintext and every caller is treated as a node,
        which is safe only on a trusted network."""
        self._cluster_id = cluster_id

    def node_id(self, context: Context) -> int | None:
        """Return the id of the node at the other end of the connection, or None for a client."""
        if self._cluster_id is None:
            return ANY_NODE
        # Only the verified DNS names identify a node. The subject and other names do not.
        return _node_id(self._cluster_id, tuple(context.auth_context().get("peer_dns", ())))

    def identify(self, context: Context) -> Caller:
        """Return the caller of a call."""
        node_id = self.node_id(context)
        metadata: dict[str, Any] = dict(context.invocation_metadata() or ())
        remaining_s = context.time_remaining()
        deadline_s = (
            None if remaining_s is None else asyncio.get_running_loop().time() + remaining_s
        )
        direct = DIRECT in metadata or _SDK_AGENT in metadata.get("user-agent", "")
        forwarded = node_id is not None and CLIENT in metadata
        address = (forwarded and metadata[CLIENT]) or context.peer()
        if self._cluster_id is None:  # on a plaintext port, any client could send the metadata
            principal = ANONYMOUS
        elif forwarded:
            principal = metadata.get(PRINCIPAL, b"").decode(errors="replace")
        else:
            principal = principal_of(context.auth_context())
        return Caller(principal, address, node_id, deadline_s, forwarded, direct)


def principal_of(identity: Mapping[str, Iterable[bytes]]) -> str:
    """Return the principal of a verified certificate, given as gRPC's authentication context."""
    names = identity.get("x509_subject_alternative_name") or identity.get("x509_common_name")
    return next(iter(names)).decode(errors="replace") if names else ANONYMOUS


@lru_cache(maxsize=256)
def _node_id(cluster_id: str, dns_names: tuple[bytes, ...]) -> int | None:
    node = named_node(name.decode("ascii", "replace") for name in dns_names)
    return node.node_id if node is not None and node.cluster_id == cluster_id else None
