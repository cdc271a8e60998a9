"""Finds the known contents that begin like a file."""

from collections import defaultdict
from collections.abc import Iterable

from millstream_server.shipper.files.positions import (
    MARK_BYTES,
    ContentMark,
    mark_after,
)


class HeadIndex[Item]:
    """Maps the digests of a content's first bytes to an item that stands for the content."""

    def __init__(self) -> None:
        self._by_digest: dict[str, list[Item]] = defaultdict(list)
        self._sizes: set[int] = set()

    def add(self, marks: Iterable[ContentMark], item: Item) -> None:
        """Add an item under each of the marks that cover the start of its content."""
        for mark in marks:
            if 0 < mark.offset <= MARK_BYTES:
                self._by_digest[mark.digest].append(item)
                self._sizes.add(mark.offset)

    def like(self, head: bytes) -> list[Item]:
        """Return the items that have a mark within ``head``, those with the longest first."""
        items = {
            id(item): item
            for size in sorted(self._sizes, reverse=True)
            if size <= len(head)
            for item in self._by_digest.get(mark_after(head[:size], size).digest, ())
        }
        return list(items.values())
