"""Adds up the counts of all chunks of a search, and gives each group its condition. No I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence

from millstream.v1 import search_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import (
    SearchSpanRequest,
    SearchSpanResponse,
)
from millstream_server.logs.line.fields import Field
from millstream_server.logs.queries.language.groups import condition_for
from millstream_server.logs.queries.language.values import digest

_GROUPS_MAX = 50_000
_GROUPS_PER_RESPONSE = 1000
_RESPONSE_BYTES_MAX = 1 << 20


class Totals:
    """The number of hits in each group."""

    def __init__(self, fields: Sequence[str], memory_bytes: int) -> None:
        self._columns = [_Column(name) for name in fields]
        self._counts: Counter[tuple[int | None, tuple[_Value, ...]]] = Counter()
        self._bucket_totals: Counter[int] = Counter()
        self._memory_bytes = memory_bytes

    def ask(self, request: SearchSpanRequest) -> None:
        """Leave the request as it is, because its ``count`` selects the collector."""

    def add(self, response: SearchSpanResponse) -> Iterator[None]:
        """Add the counts of a chunk. Raises ServiceError if there are too many groups."""
        for count in response.counts:
            bucket_ms = count.bucket_start_ms if count.HasField("bucket_start_ms") else None
            spellings = zip(self._columns, count.values, strict=True)
            values = tuple([column.add(spelling, count.count) for column, spelling in spellings])
            self._counts[bucket_ms, values] += count.count
            self._bucket_totals[bucket_ms or 0] += count.count
        if response.counts:
            yield
        self._bucket_totals.subtract(response.overlaps)
        groups = max([len(self._counts), *(len(column.spellings) for column in self._columns)])
        size_bytes = sum(column.size_bytes for column in self._columns)
        if groups > _GROUPS_MAX or size_bytes > self._memory_bytes:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"count: there are too many groups (the limit is {_GROUPS_MAX}, or fewer if their "
                "values are long); count by a field with fewer values, or use a longer interval, a "
                "shorter time range or a narrower query",
            )

    def pieces(self) -> Iterator[list[pb.SearchCount]]:
        """Yield the sorted counts, in lists that each fit into a response."""
        groups = sorted(
            (bucket_ms, -count, [value.label for value in values])
            for (bucket_ms, values), count in self._counts.items()
        )
        piece, size_bytes = [], 0
        for bucket_ms, negated_count, labels in groups:
            conditions = [
                condition_for(column.field, label)
                for column, label in zip(self._columns, labels, strict=True)
            ]
            count = pb.SearchCount(
                values=labels,
                bucket_start_ms=bucket_ms,
                count=-negated_count,
                condition=" ".join(conditions),
                bucket_total=self._bucket_totals[bucket_ms or 0],
            )
            piece.append(count)
            size_bytes += count.ByteSize()
            if len(piece) >= _GROUPS_PER_RESPONSE or size_bytes >= _RESPONSE_BYTES_MAX:
                yield piece
                piece, size_bytes = [], 0
        if piece:
            yield piece


class _Value:
    """Stands for all spellings of a value. Its label is the most frequent of them."""

    __slots__ = ("label",)

    def __init__(self, label: str) -> None:
        self.label = label


class _Column:
    """The values of one counted field."""

    def __init__(self, name: str) -> None:
        self.field = Field(name)
        self._values: dict[str, _Value] = {}
        self.spellings: Counter[str] = Counter()
        self.size_bytes = 0

    def add(self, spelling: str, count: int) -> _Value:
        """Count a spelling, and return its value."""
        if spelling not in self.spellings:
            self.size_bytes += len(spelling.encode())
        self.spellings[spelling] += count
        value = self._values.setdefault(digest(spelling), _Value(spelling))
        if (-self.spellings[spelling], spelling) < (-self.spellings[value.label], value.label):
            value.label = spelling
        return value
