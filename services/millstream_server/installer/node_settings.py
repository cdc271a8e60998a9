"""Decides which settings ``millstream setup server`` writes. This module does no I/O."""

from collections.abc import Sequence

from millstream_server.cli.commands.nodes.local import service_layout as layout
from millstream_server.cli.commands.security.holders import listening_host
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.listener_syntax import (
    ListenerEntry,
    format_entries,
    parse_entries,
)
from millstream_server.runtime.network.addresses import join_address

_GRPC_PORT = 9092
_KAFKA_PORT = 9093
_HTTPS_PORT = 443
_HTTPS_LISTENER = "HTTPS"


def certificate_stem(node_id: int) -> str:
    """Return the name of a node's certificate, which is the same as with ``tls init``."""
    return f"node-{node_id}"


def first_settings(
    host: str, cluster_id: str, node_id: int, addresses: Sequence[str] = ()
) -> dict[str, str]:
    """Return the settings of a new secured node, whose host resolves to these addresses."""
    bound_host = listening_host([host], addresses)
    return {
        "node.id": str(node_id),
        "cluster.id": cluster_id,
        "data.dir": str(layout.DATA_FOLDER),
        "listeners": join_address(bound_host, _GRPC_PORT),
        "advertised.listeners": join_address(host, _GRPC_PORT),
        "kafka.listener": join_address(bound_host, _KAFKA_PORT),
        "console.enable": "true",
        **layout.SECURITY.node_settings(certificate_stem(node_id)),
        "log.retention.disk.percent": "80",
    }


def https_settings(config: NodeConfig, port: int | None) -> dict[str, str]:
    """Return the settings that add or move the listener for a certificate from another CA.

    Such a certificate cannot have the node's internal name, so the first listener keeps its own.
    Machines that trust the node's CA are then unaffected by the other certificate and its renewal.
    """
    bound = parse_entries(config.listeners)
    if port is None and any(entry.name == _HTTPS_LISTENER for entry in bound):
        return {}
    port = port or _HTTPS_PORT
    advertised = parse_entries(config.advertised_listeners)
    origin = f"https://{join_address(advertised[0].host, port)}"
    return {
        "listeners": _with_https(bound, port),
        "advertised.listeners": _with_https(advertised, port),
        "listener.name.https.tls.certificate.file": str(layout.HTTPS_CERTIFICATE),
        "listener.name.https.tls.key.file": str(layout.HTTPS_KEY),
        # Browsers are not asked for a client certificate.
        "listener.name.https.tls.ca.file": "",
        "console.url": origin.removesuffix(f":{_HTTPS_PORT}"),
    }


def _with_https(entries: list[ListenerEntry], port: int) -> str:
    others = [entry for entry in entries if entry.name != _HTTPS_LISTENER]
    return format_entries([*others, ListenerEntry(_HTTPS_LISTENER, entries[0].host, port)])
