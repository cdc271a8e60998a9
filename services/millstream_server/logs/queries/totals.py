"""Adds up the counts of all chunks of a search. No I/O."""

from collections import Counter
from collections.abc import Iterable, Iterator

from millstream.v1 import search_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError

_GROUPS_MAX = 50_000
_GROUPS_PER_RESPONSE = 1000


class Totals:
    """The number of hits in each group."""

    def __init__(self, memory_bytes: int) -> None:
        self._counts: Counter[tuple[int | None, tuple[str, ...]]] = Counter()
        self._bytes_left = memory_bytes

    def add(self, counts: Iterable[pb.SearchCount]) -> None:
        """Add the counts of a chunk. Raises ServiceError if there are too many groups."""
        for count in counts:
            bucket_ms = count.bucket_start_ms if count.HasField("bucket_start_ms") else None
            group = bucket_ms, tuple(count.values)
            if group not in self._counts:
                self._bytes_left -= count.ByteSize()
            self._counts[group] += count.count
        if len(self._counts) > _GROUPS_MAX or self._bytes_left < 0:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"count: there are too many groups (the limit is {_GROUPS_MAX}, or fewer if their "
                "values are long); count by a field with fewer values, or use a longer interval, a "
                "shorter time range or a narrower query",
            )

    def pieces(self) -> Iterator[list[pb.SearchCount]]:
        """Yield the sorted counts, in lists that each fit into a response."""
        groups = sorted(
            self._counts.items(), key=lambda item: (item[0][0] or 0, -item[1], item[0][1])
        )
        for start in range(0, len(groups), _GROUPS_PER_RESPONSE):
            yield [
                pb.SearchCount(values=values, bucket_start_ms=bucket_ms, count=count)
                for (bucket_ms, values), count in groups[start : start + _GROUPS_PER_RESPONSE]
            ]
