"""The key map of a compaction: the offset of the newest record of each key."""

from array import array
from collections.abc import Sequence
from hashlib import blake2b

# Longer keys are stored as a digest. A digest is one byte longer than any directly stored key, so
# the two cannot collide.
_KEY_BYTES_MAX = 32
_DIGEST_BYTES = _KEY_BYTES_MAX + 1
# The memory that an entry uses: a byte string, an integer and a dictionary slot.
ENTRY_BYTES = 200


class NewestKeys:
    """A map from keys to offsets, with a limit on the number of keys."""

    def __init__(self, keys_max: int) -> None:
        self._keys_max = keys_max
        self._offsets: dict[bytes, int] = {}

    @property
    def is_full(self) -> bool:
        """True if no more keys should be added."""
        return len(self._offsets) >= self._keys_max

    def note(self, key: bytes, offset: int) -> None:
        """Record the offset of a key. Call this in offset order."""
        kept = key if len(key) <= _KEY_BYTES_MAX else _digest(key)
        self._offsets.pop(kept, None)  # Reinsert the key, so that the offsets stay in order.
        self._offsets[kept] = offset

    def offsets(self) -> Sequence[int]:
        """Return the offsets of the newest records, ascending."""
        return array("Q", self._offsets.values())

    def has_newer(self, key: bytes, offset: int) -> bool:
        """Return True if this key has a record above ``offset``."""
        kept = key if len(key) <= _KEY_BYTES_MAX else _digest(key)
        return self._offsets.get(kept, -1) > offset


def _digest(key: bytes) -> bytes:
    return blake2b(key, digest_size=_DIGEST_BYTES).digest()
