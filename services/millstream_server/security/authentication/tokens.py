"""The format of API tokens: ``mst_ID_RANDOM``.

The fixed prefix lets secret scanners find a leaked token. The random part has 256 bits, so a fast
hash without a salt is enough to protect it.
"""

import hashlib
import re
import secrets

_FORMAT = re.compile(r"mst_([0-9a-f]{16})_[0-9a-f]{64}")


def new_token() -> tuple[str, str]:
    """Return the id and the secret of a new token."""
    token_id = secrets.token_hex(8)
    return token_id, f"mst_{token_id}_{secrets.token_hex(32)}"


def token_id_of(secret: str) -> str | None:
    """Return the id in a secret, or None if the text is not an API token."""
    match = _FORMAT.fullmatch(secret)
    return match[1] if match else None


def is_jwt(secret: str) -> bool:
    """Return True if a bearer token has the three parts of a JWT. An API token has no dots."""
    return secret.count(".") == 2


def hash_of(secret: str) -> bytes:
    """Return the hash under which a secret is stored."""
    return hashlib.sha256(secret.encode(errors="replace")).digest()
