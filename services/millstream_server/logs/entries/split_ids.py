"""Derives the id that the pieces of a long line share."""

from hashlib import blake2b

from millstream.logging.split_ids import new_split_id, unchecked_split_id


class SplitIds:
    """The ids of one source. With the same seed, a line that is read again gets the same id."""

    def __init__(self, seed: str | None) -> None:
        self._seed = seed or new_split_id()

    def at(self, offset: int) -> str:
        """Return the id of the line that begins at an offset."""
        digest = blake2b(f"{self._seed}:{offset}".encode(), digest_size=8)
        return unchecked_split_id(digest.hexdigest())
