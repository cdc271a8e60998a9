"""Counts the records that a standing query cannot decode, in the buckets of its lines. No I/O."""

from collections.abc import Iterable, Sequence

from millstream_protocol.v1.standing_scan_pb2 import UnreadableBucket
from millstream_server.search.results.unreadable import UnreadableRecord, unreadable_warning
from millstream_server.search.standing.windows.grid import Tier, bucket_of


class UnreadableBuckets:
    """The number of records in each time bucket, and the first of them."""

    def __init__(self) -> None:
        self._tiers: Sequence[Tier] = ()
        self._buckets: dict[int, tuple[int, UnreadableRecord]] = {}

    def __bool__(self) -> bool:
        return bool(self._buckets)

    def age(self, tiers: Sequence[Tier]) -> None:
        """Merge the buckets into these tiers, and drop the older ones."""
        self._tiers = tiers
        earlier, self._buckets = self._buckets, {}
        for start_ms, (count, first) in earlier.items():
            self._add(start_ms, count, first)

    def add(self, topic: str, partition: int, found: Iterable[UnreadableBucket]) -> None:
        """Add the result of a scan."""
        for each in found:
            first = UnreadableRecord(topic, partition, each.offset, each.reason)
            self._add(each.start_ms, each.count, first)

    def has_any(self, start_ms: int, end_ms: int) -> bool:
        """Return True if there are records in a window."""
        return any(start_ms <= time_ms < end_ms for time_ms in self._buckets)

    def warnings(self, since_ms: int) -> list[str]:
        """Return a warning if there are records from the start of a window on."""
        found = [own for start_ms, own in self._buckets.items() if start_ms >= since_ms]
        if not found:
            return []
        counts, firsts = zip(*found, strict=True)
        return [unreadable_warning(sum(counts), min(firsts))]

    def _add(self, time_ms: int, count: int, first: UnreadableRecord) -> None:
        if (start_ms := bucket_of(time_ms, self._tiers)) is not None:
            known_count, known_first = self._buckets.get(start_ms, (0, first))
            self._buckets[start_ms] = known_count + count, min(known_first, first)
