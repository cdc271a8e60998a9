"""Checks secrets, and keeps them out of messages. This module does no I/O."""

import ipaddress
import re

# A node accepts 16 KiB of headers, and the other headers need space too.
TOKEN_BYTES_MAX = 15 * 1024
_TOKEN = re.compile(rf"[\x21-\x7e]{{1,{TOKEN_BYTES_MAX}}}")
_RESEMBLES_SECRET = re.compile(r"\bmst_|-----BEGIN |[0-9A-Za-z+=]{32}|:.*@")
_SURROGATE = re.compile(r"[\ud800-\udfff]")
TOKEN_RULE = f"printable ASCII without spaces, and at most {TOKEN_BYTES_MAX} characters long"


def is_token(text: str) -> bool:
    """True if the text can be sent as a bearer token."""
    return _TOKEN.fullmatch(text) is not None


def is_utf8(text: str) -> bool:
    """True if the text can be encoded. The error of a failed attempt would hold the whole text."""
    return _SURROGATE.search(text) is None


def masked(text: str) -> str:
    """Return the text for an error message, unless it may be a secret in the wrong place."""
    return "[hidden, because it may be a secret]" if _RESEMBLES_SECRET.search(text) else text


def plaintext_problem(address: str) -> str:
    """Return why credentials may not go to ``host:port`` without TLS, or the empty string."""
    host = address.rpartition(":")[0].strip("[]").lower()
    try:
        is_loopback = ipaddress.ip_address(host).is_loopback
    except ValueError:
        is_loopback = host == "localhost"
    if is_loopback:
        return ""
    return (
        f"credentials are not sent to {address} without TLS; set security.protocol=SSL, or "
        "plaintext.credentials.allow=true if the network is trusted"
    )
