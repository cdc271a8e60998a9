"""A follow-up is a second erasure, which removes the first one's values from the alert topics."""

from hashlib import blake2b


def follow_up_id(erasure_id: bytes) -> bytes:
    """Return the id of an erasure's follow-up."""
    return blake2b(erasure_id, digest_size=len(erasure_id)).digest()
