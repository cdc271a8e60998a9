"""Unites the items to which scans reduce their streams. No I/O."""

from collections.abc import Iterator
from itertools import zip_longest

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb

ITEMS_MAX = 100_000
CHARACTERS_MAX = 16_000_000
_ITEMS_PER_STEP = 2000
_PLURALS = {
    pb.STREAM_ITEM_LABEL_NAME: "label names",
    pb.STREAM_ITEM_LABEL_VALUE: "label values",
    pb.STREAM_ITEM_SERIES: "series",
    pb.STREAM_ITEM_HASH: "streams",
    pb.STREAM_ITEM_LABEL_PAIR: "label values",
}


class StreamTotals:
    """An ``Aggregation`` that unites the items of all scans."""

    def __init__(self, listing: pb.StreamListing) -> None:
        self._listing = listing
        self._characters = 0
        #: The size of the lines for each item, or 0 if the listing does not ask for it.
        self.items: dict[str, int] = {}
        #: The number of scans that found lines.
        self.chunks = 0
        self.lines = 0
        self.size_bytes = 0

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Ask a scan for the items of its streams."""
        request.streams.CopyFrom(self._listing)

    def add(self, response: pb.SearchSpanResponse) -> Iterator[None]:
        """Merge the result of a scan. Raises ServiceError if the list becomes too large."""
        listed = response.streams
        if not listed.lines:
            return
        self.chunks += 1
        self.lines += listed.lines
        self.size_bytes += listed.size_bytes
        for start in range(0, len(listed.items), _ITEMS_PER_STEP):
            step = slice(start, start + _ITEMS_PER_STEP)
            for item, size_bytes in zip_longest(listed.items[step], listed.item_bytes[step]):
                if item not in self.items:
                    self._characters += len(item)
                self.items[item] = self.items.get(item, 0) + (size_bytes or 0)
            if len(self.items) > ITEMS_MAX or self._characters > CHARACTERS_MAX:
                raise ServiceError(
                    Reason.INVALID_REQUEST,
                    f"the result has more than {ITEMS_MAX:,} {_PLURALS[self._listing.item]} or "
                    f"{CHARACTERS_MAX:,} characters; narrow the selector or the time range",
                )
            yield
