"""Where the newest record of each key is. Pure."""

from array import array
from collections.abc import Sequence
from hashlib import blake2b

# Longer keys are kept as a digest, one byte longer than any key that is kept itself.
_KEY_BYTES_MAX = 32
_DIGEST_BYTES = _KEY_BYTES_MAX + 1
# What an entry takes: a byte string, a number and its place in the dictionary.
ENTRY_BYTES = 200


class NewestKeys:
    """Offsets by key, for a limited number of keys."""

    def __init__(self, keys_max: int) -> None:
        self._keys_max = keys_max
        self._offsets: dict[bytes, int] = {}

    @property
    def is_full(self) -> bool:
        """True if no more keys should be added."""
        return len(self._offsets) >= self._keys_max

    def note(self, key: bytes, offset: int) -> None:
        """A record of this key, in the order of the log."""
        kept = key if len(key) <= _KEY_BYTES_MAX else _digest(key)
        self._offsets.pop(kept, None)  # so that the offsets stay in order
        self._offsets[kept] = offset

    def offsets(self) -> Sequence[int]:
        """The offsets of the newest records, ascending."""
        return array("Q", self._offsets.values())

    def has_newer(self, key: bytes, offset: int) -> bool:
        """True if a record of this key was noted beyond an offset."""
        kept = key if len(key) <= _KEY_BYTES_MAX else _digest(key)
        return self._offsets.get(kept, -1) > offset


def _digest(key: bytes) -> bytes:
    return blake2b(key, digest_size=_DIGEST_BYTES).digest()
