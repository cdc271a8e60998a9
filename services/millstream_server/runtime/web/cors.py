"""Origins of web pages (RFC 6454), and the CORS headers that allow their calls (Fetch Standard).
This module does no I/O."""

import re
from collections.abc import Mapping

_ORIGIN = re.compile(r"(https?)://([a-z0-9_.-]+|\[[0-9a-f:]+\])(?::([1-9][0-9]{0,4}))?")
_USUAL_PORTS = {"http": "80", "https": "443"}
_PORT_MAX = 65_535
_NAMES = re.compile(rb"[\w.-]+(?:, ?[\w.-]+)*")


def checked_origin(text: str) -> str:
    """Normalise a configured origin to the form that browsers send. Raises ValueError."""
    match = _ORIGIN.fullmatch(text.lower())
    if match is None or int(match[3] or 0) > _PORT_MAX:
        raise ValueError(
            f"{text!r} is not an origin such as https://app.example.com or http://localhost:8000: "
            "an origin must not have a wildcard, a path or a trailing slash"
        )
    scheme, host, port = match.groups()
    return f"{scheme}://{host}" if port == _USUAL_PORTS[scheme] else match[0]


def response_fields(origin: bytes) -> list[tuple[bytes, bytes]]:
    """Let a page of a listed origin read a response."""
    return [
        (b"access-control-allow-origin", origin),
        # A client certificate, which a TLS port requests, counts as a credential.
        (b"access-control-allow-credentials", b"true"),
        # OTLP exporters in browsers read this header.
        (b"access-control-expose-headers", b"retry-after"),
        (b"vary", b"origin"),
    ]


def preflight_fields(asked: Mapping[bytes, bytes]) -> list[tuple[bytes, bytes]]:
    """Let a page of a listed origin send calls, with any metadata, as every client may."""
    # Browsers may cache this for a long time, because the origin of each call is checked again.
    fields = [(b"access-control-allow-methods", b"POST"), (b"access-control-max-age", b"7200")]
    names = asked.get(b"access-control-request-headers", b"")
    if _NAMES.fullmatch(names):
        fields.append((b"access-control-allow-headers", names))
    return fields
