"""The figures for the lines of a signature or of a pattern. No I/O."""

from collections.abc import Sequence

from msgspec import Struct

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.patterns.trends import interval_for


class SignatureTally(Struct, frozen=True, gc=False):
    """A ``SignatureCount`` that does not keep its whole response in memory."""

    first_ms: int
    last_ms: int
    interval_ms: int
    counts: Sequence[int]
    recent_count: int
    #: The fields of ``PatternExample``, in their order.
    example: tuple[str, int, int, str, str]

    @classmethod
    def from_proto(cls, count: pb.SignatureCount) -> "SignatureTally":
        """Convert the result of a scan."""
        line = count.example
        example = line.topic, line.partition, line.offset, line.text, line.service
        times_ms = count.first_ms, count.last_ms, count.interval_ms
        return cls(*times_ms, list(count.counts), count.recent_count, example)

    @property
    def count(self) -> int:
        """The number of lines."""
        return sum(self.counts)

    def trend(self, first_ms: int, last_ms: int, interval_ms: int) -> list[int]:
        """Return the counts for a wider time range, in buckets that are at least as long."""
        start = first_ms // interval_ms
        counts = [0] * (last_ms // interval_ms - start + 1)
        for bucket, count in enumerate(self.counts, self.first_ms // self.interval_ms):
            counts[bucket * self.interval_ms // interval_ms - start] += count
        return counts

    def __add__(self, other: "SignatureTally") -> "SignatureTally":
        first_ms = min(self.first_ms, other.first_ms)
        last_ms, example = max((self.last_ms, self.example), (other.last_ms, other.example))
        shortest_ms = max(self.interval_ms, other.interval_ms)
        times_ms = first_ms, last_ms, interval_for(first_ms, last_ms, shortest_ms)
        counts = list(map(int.__add__, self.trend(*times_ms), other.trend(*times_ms)))
        return SignatureTally(*times_ms, counts, self.recent_count + other.recent_count, example)
