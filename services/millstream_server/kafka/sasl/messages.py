"""Parses the client's message of PLAIN (RFC 4616) and OAUTHBEARER (RFC 7628).

The parsers raise ValueError, with a message that never quotes the input.
"""

import re

_BEARER = re.compile(r"[ny],(?:a=([^,\x01]*))?,\x01((?:[A-Za-z]+=[ -~\t\r\n]*\x01)+)\x01")
# A JWT of 16 KiB fits. A client that may already send large requests has no other limit.
_MESSAGE_BYTES_MAX = 20 * 1024


def parse_plain(message: bytes) -> tuple[str, str]:
    """Return the user name and the password."""
    fields = _text(message).split("\0")
    if len(fields) != len(("authzid", "user", "password")) or not all(fields[1:]):
        raise ValueError("the PLAIN message must have a user name and a password")
    authzid, user, password = fields
    if authzid not in ("", user):
        raise ValueError("the authorization id must be empty or equal to the user name")
    return user, password


def parse_bearer(message: bytes) -> tuple[str, str]:
    """Return the authorization id, which may be empty, and the token. Extensions are ignored."""
    match = _BEARER.fullmatch(_text(message))
    if match is None:
        raise ValueError("the OAUTHBEARER message is malformed")
    values = [pair[len("auth=") :] for pair in match[2].split("\x01") if pair.startswith("auth=")]
    scheme, _, token = (values[0] if len(values) == 1 else "").partition(" ")
    if scheme.lower() != "bearer" or not token.strip():
        raise ValueError("the OAUTHBEARER message must have exactly one Bearer token")
    return (match[1] or "").replace("=2C", ",").replace("=3D", "="), token.strip()


def _text(message: bytes) -> str:
    if len(message) > _MESSAGE_BYTES_MAX:
        raise ValueError(f"the SASL message is longer than {_MESSAGE_BYTES_MAX} bytes")
    try:
        return message.decode()
    except UnicodeDecodeError:
        raise ValueError("the SASL message is not UTF-8") from None
