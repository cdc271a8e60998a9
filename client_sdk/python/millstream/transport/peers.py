"""Formats the address and the identity of a peer as grpcio does. This module does no I/O."""

from collections.abc import Mapping
from typing import Any


def identity_of(certificate: Mapping[str, Any] | None) -> dict[str, list[bytes]]:
    """Return the names in a verified certificate, under the keys of gRPC's auth context. The result
    is empty without TLS."""
    if not certificate:
        return {}
    names = certificate.get("subjectAltName", ())
    found = {
        "transport_security_type": [b"ssl"],
        "x509_common_name": [
            value.encode()
            for part in certificate.get("subject", ())
            for key, value in part
            if key == "commonName"
        ],
        "x509_subject_alternative_name": [value.encode() for _, value in names],
        "peer_dns": [value.encode() for kind, value in names if kind == "DNS"],
        "peer_ip": [value.encode() for kind, value in names if kind == "IP Address"],
        "peer_uri": [value.encode() for kind, value in names if kind == "URI"],
    }
    return {key: values for key, values in found.items() if values}


def address_of(name: Any) -> str:
    """Format a socket address as a gRPC peer string."""
    if not isinstance(name, tuple):
        return f"unix:{name or ''}"
    if ":" in name[0]:
        return f"ipv6:%5B{name[0]}%5D:{name[1]}"
    return f"ipv4:{name[0]}:{name[1]}"
