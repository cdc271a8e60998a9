"""Chooses the time range for each scan of a log query. No I/O."""

from array import array
from collections.abc import Iterable, Sequence

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fine_time import NANOS_PER_MS


class Times:
    """An ``Aggregation`` that asks for the entries of a time range. The search merges them.

    The merge must scan a whole millisecond before it returns any of its lines, and all lines of an
    uploaded file can have the same timestamp. Once a partition has enough lines for the limit in
    one millisecond, its scans therefore skip the lines that sort after these.
    """

    def __init__(self, start_ns: int, end_ns: int | None, limit: int, *, backward: bool) -> None:
        #: The milliseconds that cover the range.
        self.ms = start_ns // NANOS_PER_MS, None if end_ns is None else -(-end_ns // NANOS_PER_MS)
        self._range_ns = start_ns, end_ns
        self._limit = limit
        self._backward = backward
        # For each partition, a crowded millisecond and the first distinct nanoseconds in it.
        self._crowded: dict[tuple[str, int], tuple[int, Sequence[int]]] = {}

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Set the exact range, which does not apply to the new lines of a search that follows."""
        request.entries.SetInParent()
        if not request.HasField("since_ms"):
            return
        start_ns, end_ns = self._range_ns
        time_ms, nanos = self._crowded.get((request.topic, request.partition), (0, ()))
        if nanos and len(nanos) == self._limit:
            last_ns = time_ms * NANOS_PER_MS + nanos[-1]
            start_ns, end_ns = (last_ns, end_ns) if self._backward else (start_ns, last_ns + 1)
        request.since_ms, request.entries.start_nanos = divmod(start_ns, NANOS_PER_MS)
        if end_ns is not None:
            request.until_ms = -(-end_ns // NANOS_PER_MS)
            request.entries.end_nanos = -end_ns % NANOS_PER_MS

    def add(self, response: pb.SearchSpanResponse) -> Iterable[None]:
        """Note the times of a scan whose hits all have the same timestamp."""
        hits, times_ms = response.hits, response.hit_times_ms
        if len(hits) > 1 and times_ms[0] == times_ms[-1]:
            place, time_ms = (hits[0].topic, hits[0].record.partition), times_ms[0]
            known_ms, known = self._crowded.get(place, (time_ms, ()))
            nanos = {hit.nanos for hit in hits}.union(known if known_ms == time_ms else ())
            first = sorted(nanos, reverse=self._backward)[: self._limit]
            self._crowded[place] = time_ms, array("I", first)
        return ()
