"""The figures for the lines of a signature or of a pattern. No I/O."""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.patterns.trends import interval_for

#: A problem shows this many versions and services.
VERSIONS_MAX = 10
SERVICES_MAX = 50
#: The fields of ``PatternExample``, in their order.
Example = tuple[str, int, int, str, str, str]


class SignatureTally(Struct, frozen=True, gc=False):
    """A ``SignatureCount`` that does not keep its whole response in memory."""

    first_ms: int
    last_ms: int
    interval_ms: int
    counts: list[int]
    recent_count: int
    example: Example
    #: These describe the example too, and are empty unless the search has asked for them.
    line_pattern: str
    detected_level: str
    is_example_deferred: bool = False
    #: In a listing of problems, the tally of the lines that are not linked to a trace.
    loose: "SignatureTally | None" = None
    #: In a listing of problems, the results of ``latest_names``.
    versions: dict[str, int] | None = None
    services: dict[str, int] | None = None

    @classmethod
    def from_proto(cls, count: pb.SignatureCount) -> "SignatureTally":
        """Convert the result of a scan."""
        line = count.example
        example = line.topic, line.partition, line.offset, line.text, line.service, line.trace_id
        times_ms = count.first_ms, count.last_ms, count.interval_ms
        for_loki = count.line_pattern, count.detected_level
        return cls(
            *times_ms,
            count.counts[:],
            count.recent_count,
            example,
            *for_loki,
            count.is_example_deferred,
        )

    @property
    def count(self) -> int:
        """The number of lines."""
        return sum(self.counts)

    def trend(self, first_ms: int, last_ms: int, interval_ms: int) -> list[int]:
        """Return the counts for a wider time range, in buckets that are at least as long."""
        before = self.first_ms // interval_ms - first_ms // interval_ms
        after = last_ms // interval_ms - self.last_ms // interval_ms
        return [0] * before + self._counts_in(interval_ms) + [0] * after

    def __add__(self, other: "SignatureTally") -> "SignatureTally":
        first_ms = min(self.first_ms, other.first_ms)
        latest = self if (self.last_ms, self.example) >= (other.last_ms, other.example) else other
        last_ms = latest.last_ms
        interval_ms = interval_for(first_ms, last_ms, max(self.interval_ms, other.interval_ms))
        counts = self.trend(first_ms, last_ms, interval_ms)
        # The other tally usually comes from one scan, and covers few buckets.
        start = other.first_ms // interval_ms - first_ms // interval_ms
        for bucket, count in enumerate(other._counts_in(interval_ms), start):
            counts[bucket] += count
        recent_count = self.recent_count + other.recent_count
        loose = self.loose or other.loose
        if self.loose and other.loose:
            loose = self.loose + other.loose
        return replace(
            latest,
            first_ms=first_ms,
            interval_ms=interval_ms,
            counts=counts,
            recent_count=recent_count,
            loose=loose,
            versions=_joined(self.versions, other.versions, VERSIONS_MAX),
            services=_joined(self.services, other.services, SERVICES_MAX),
        )

    def _counts_in(self, interval_ms: int) -> list[int]:
        """Return the counts in buckets of this length, which is a multiple of the tally's own."""
        if interval_ms == self.interval_ms:
            return self.counts
        factor = interval_ms // self.interval_ms
        first_end = factor - self.first_ms // self.interval_ms % factor
        starts = range(first_end, len(self.counts), factor)
        later = [sum(self.counts[start : start + factor]) for start in starts]
        return [sum(self.counts[:first_end]), *later]


def latest_names(seen: Iterable[tuple[str, int]], shown: int) -> dict[str, int]:
    """Return the last time of each version or service, the latest first. It keeps one more than a
    problem shows, which tells that there are more."""
    last_ms: dict[str, int] = {}
    for name, time_ms in seen:
        if name:
            last_ms[name] = max(time_ms, last_ms.get(name, time_ms))
    ordered = sorted(last_ms.items(), key=lambda each: (-each[1], each[0]))
    return dict(ordered[: shown + 1])


def _joined(
    one: dict[str, int] | None, other: dict[str, int] | None, shown: int
) -> dict[str, int] | None:
    return latest_names([*one.items(), *other.items()], shown) if one and other else one or other
