"""Identifies calling nodes by their certificates, never by the content of messages (CVE-2018-1288).

``NodeGate`` checks this before every internal method. Methods that act for one node (a voter's
stream, a registration) check that the caller is that node.
"""

from collections.abc import Mapping
from typing import Any, Protocol

import grpc

from millstream.transport.peers import identity_of
from millstream_server.runtime.network.node_name import NodeName, named_node

Context = grpc.aio.ServicerContext[Any, Any]


class Callers(Protocol):
    """Identifies callers."""

    def is_a_node(self, context: Context) -> bool:
        """True if the caller is a node of this cluster."""

    def is_node(self, context: Context, node_id: int) -> bool:
        """True if the caller is this node of this cluster."""


class UnknownCallers:
    """For a plaintext port, where callers cannot be identified: treats every caller as a node. Only
    safe if no one else can reach the port."""

    def is_a_node(self, context: Context) -> bool:
        """See ``Callers``."""
        return True

    def is_node(self, context: Context, node_id: int) -> bool:
        """See ``Callers``."""
        return True


class CertifiedCallers:
    """Identifies callers by the certificate of their connection."""

    def __init__(self, cluster_id: str) -> None:
        self._cluster_id = cluster_id

    def is_a_node(self, context: Context) -> bool:
        """See ``Callers``."""
        name = _name_of(context)
        return name is not None and name.cluster_id == self._cluster_id

    def is_node(self, context: Context, node_id: int) -> bool:
        """See ``Callers``."""
        return _name_of(context) == NodeName(self._cluster_id, node_id)


def certified_name(certificate: Mapping[str, Any] | None) -> str:
    """Who the holder of a verified certificate is in the audit log; empty without TLS."""
    identity = identity_of(certificate)
    names = identity.get("x509_subject_alternative_name") or identity.get("x509_common_name")
    return names[0].decode(errors="replace") if names else ""


def _name_of(context: Context) -> NodeName | None:
    # Only the verified DNS names: no other name in a certificate proves anything, nor its subject.
    names = context.auth_context().get("peer_dns", ())
    return named_node(name.decode("ascii", "replace") for name in names)
