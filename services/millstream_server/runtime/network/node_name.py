"""The name of a node in certificates, such as ``node-3.my-cluster.millstream.internal``.

A node's certificate has this name as a DNS subject alternative name. Only this name identifies the
holder as a node, in both directions. The client side lets the TLS library verify it as the host
name, so that nothing is sent to the wrong node, and the server side reads it from the client's
certificate. It is a DNS name instead of a URI as in SPIFFE, because TLS libraries verify only host
names on the client side. ``.internal`` is reserved for private use, so no public CA can issue a
certificate for such a name.

This module does no I/O.
"""

import re
from collections.abc import Iterable

from msgspec import Struct

_LABEL = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_CLUSTER_ID = re.compile(_LABEL, re.ASCII)
_NAME = re.compile(
    rf"node-(?P<node_id>[1-9][0-9]{{0,9}})\.(?P<cluster_id>{_LABEL})\.millstream\.internal",
    re.ASCII,
)


class NodeName(Struct, frozen=True):
    """A node of a cluster."""

    cluster_id: str
    node_id: int

    def __str__(self) -> str:
        return f"node-{self.node_id}.{self.cluster_id}.millstream.internal"


def is_dns_label(cluster_id: str) -> bool:
    """True if a cluster id can be part of a DNS name: at most 63 of ``a-z``, ``0-9``, ``-``."""
    return _CLUSTER_ID.fullmatch(cluster_id) is not None


def named_node(names: Iterable[str]) -> NodeName | None:
    """The node that a certificate with these DNS names belongs to.

    None if they name no node, or several: with a shared certificate, each node could impersonate
    the others. A wildcard names no node.
    """
    found = [match for match in map(_NAME.fullmatch, names) if match is not None]
    if len(found) != 1:
        return None
    return NodeName(found[0]["cluster_id"], int(found[0]["node_id"]))
