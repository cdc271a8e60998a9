"""The request and the result of a scan that lists streams, and the merge of the results. No I/O."""

from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b
from typing import Literal

import msgspec

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb

ITEMS_MAX = 100_000
CHARACTERS_MAX = 16_000_000
_ITEMS_PER_STEP = 5000


class Listing(msgspec.Struct, frozen=True):
    """Selects the *items* to which a scan reduces each stream. A label with very many values
    therefore does not prevent a list of the names, or of another label's values."""

    kind: Literal["label names", "label values", "series", "streams"]
    label: str = ""

    def items_of(self, labels: Mapping[str, str]) -> Iterable[str]:
        """Return the items of a stream. Streams that are only counted need only a hash."""
        if self.kind == "label names":
            return labels
        if self.kind == "label values":
            return [labels[self.label]] if self.label in labels else []
        encoded = msgspec.json.encode(labels, order="sorted")
        if self.kind == "series":
            return [encoded.decode()]
        return [blake2b(encoded, digest_size=8).hexdigest()]


class Listed(msgspec.Struct):
    """The distinct items of one scan, and the number and size of their lines."""

    items: list[str]
    lines: int
    size_bytes: int


class ListTotals:
    """An ``Aggregation`` that unites the items of all scans."""

    def __init__(self, listing: Listing) -> None:
        self._listing = listing
        self._characters = 0
        self.items: set[str] = set()
        self.chunks = self.lines = self.size_bytes = 0

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Select the collector in the request for a scan."""
        request.streams = msgspec.msgpack.encode(self._listing)

    def add(self, response: pb.SearchSpanResponse) -> Iterator[None]:
        """Merge the result of a scan. Raises ServiceError if the list becomes too large."""
        if not response.streams:
            return
        listed = msgspec.msgpack.decode(response.streams, type=Listed)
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
                    f"the result has more than {ITEMS_MAX:,} {self._listing.kind} or "
                    f"{CHARACTERS_MAX:,} characters; narrow the selector or the time range",
                )
            yield
