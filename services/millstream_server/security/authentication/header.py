"""Parses the ``Authorization`` header of gRPC, Connect and OTLP requests. Does no I/O."""

from base64 import b64decode


def parse_authorization(header: str) -> tuple[str | None, str]:
    """Return the user name and the password of Basic credentials (RFC 7617), or None and a Bearer
    token. Raises ValueError, with a message that never quotes the header."""
    scheme, _, value = header.partition(" ")
    if scheme.lower() == "bearer":
        return None, value.strip()
    if scheme.lower() != "basic":
        raise ValueError("the authorization header must begin with 'Bearer ' or 'Basic '")
    try:
        user, password = b64decode(value.strip(), validate=True).decode().split(":", 1)
    except ValueError:
        raise ValueError(
            "Basic credentials must be USER:PASSWORD in UTF-8, encoded with Base64"
        ) from None
    return user, password
