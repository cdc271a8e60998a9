"""Unites the items to which scans reduce their streams. No I/O."""

from collections.abc import Iterator

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb

ITEMS_MAX = 100_000
CHARACTERS_MAX = 16_000_000
_ITEMS_PER_STEP = 5000
_PLURALS = {
    pb.STREAM_ITEM_LABEL_NAME: "label names",
    pb.STREAM_ITEM_LABEL_VALUE: "label values",
    pb.STREAM_ITEM_SERIES: "series",
    pb.STREAM_ITEM_HASH: "streams",
}


class StreamTotals:
    """An ``Aggregation`` that unites the items of all scans."""

    def __init__(self, listing: pb.StreamListing) -> None:
        self._listing = listing
        self._characters = 0
        self.items: set[str] = set()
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
            new = set(listed.items[start : start + _ITEMS_PER_STEP]) - self.items
            self.items |= new
            self._characters += sum(map(len, new))
            if len(self.items) > ITEMS_MAX or self._characters > CHARACTERS_MAX:
                raise ServiceError(
                    Reason.INVALID_REQUEST,
                    f"the result has more than {ITEMS_MAX:,} {_PLURALS[self._listing.item]} or "
                    f"{CHARACTERS_MAX:,} characters; narrow the selector or the time range",
                )
            yield
