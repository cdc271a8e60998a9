"""Formats the address and the identity of a peer as grpcio does. This module does no I/O."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

# The other kinds of alternative names have no text that identifies their holder.
_NAME_KINDS = ("DNS", "IP Address", "URI", "email")
# The attribute types of RFC 2253, section 2.3, by OpenSSL's names. Other types keep those names.
_KEYWORDS = {
    "commonName": "CN",
    "countryName": "C",
    "domainComponent": "DC",
    "localityName": "L",
    "organizationName": "O",
    "organizationalUnitName": "OU",
    "stateOrProvinceName": "ST",
    "streetAddress": "STREET",
    "userId": "UID",
}
# Like Java, this also escapes every = and #, so that a value cannot resemble an attribute.
_ESCAPED = re.compile(r'[,=+<>#;"\\]|\A | \Z')


def identity_of(certificate: Mapping[str, Any] | None) -> dict[str, list[bytes]]:
    """Return the names in a verified certificate, under the keys of gRPC's auth context. The result
    is empty without a certificate."""
    if not certificate:
        return {}
    names = [entry for entry in certificate.get("subjectAltName", ()) if entry[0] in _NAME_KINDS]
    subject = certificate.get("subject", ())
    found = {
        "transport_security_type": [b"ssl"],
        "x509_subject": [_distinguished_name(subject).encode()] if subject else [],
        "x509_common_name": [
            value.encode() for part in subject for key, value in part if key == "commonName"
        ],
        "x509_subject_alternative_name": [value.encode() for _, value in names],
        "peer_dns": [value.encode() for kind, value in names if kind == "DNS"],
        "peer_ip": [value.encode() for kind, value in names if kind == "IP Address"],
        "peer_uri": [value.encode() for kind, value in names if kind == "URI"],
        "peer_email": [value.encode() for kind, value in names if kind == "email"],
    }
    return {key: values for key, values in found.items() if values}


def _distinguished_name(parts: Sequence[Iterable[tuple[str, str]]]) -> str:
    """Format a subject as in RFC 2253, which lists its parts in reverse order."""
    return ",".join(
        "+".join(
            _KEYWORDS.get(key, key) + "=" + _ESCAPED.sub(r"\\\g<0>", text) for key, text in part
        )
        for part in reversed(parts)
    )


def address_of(name: Any) -> str:
    """Format a socket address as a gRPC peer string. An IPv4 client of a socket on ``[::]`` keeps
    its IPv4 address."""
    if not isinstance(name, tuple):
        return f"unix:{name or ''}"
    host = name[0].removeprefix("::ffff:") if "." in name[0] else name[0]
    if ":" in host:
        return f"ipv6:%5B{host}%5D:{name[1]}"
    return f"ipv4:{host}:{name[1]}"
