"""The lines of a LogQL log query, with their labels. No I/O.

Entries travel as hits, so the search sorts them like any other hits.
"""

from array import array
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct, msgpack

from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.results.hits import HitCollector
from millstream_server.search.scan.messages import searched_times
from millstream_server.search.terms.term import Term

if TYPE_CHECKING:  # The broker imports this module, and must not load numpy.
    from millstream_server.logs.columns.table import Integers
    from millstream_server.search.scan.selected_rows import SelectedRows

# A record's timestamp can lie beyond the years that 64 bits of nanoseconds cover.
_TIME_NS_MAX = (1 << 63) - 1


class LogEntry(Struct, frozen=True, array_like=True):
    """A line after its pipeline. No name occurs in more than one kind of label."""

    time_ns: int
    line: str
    #: The stream's labels, including ``detected_level``.
    stream: dict[str, str]
    metadata: dict[str, str]
    parsed: dict[str, str]


# With 14 labels, an entry takes 3 µs to encode and decode in MessagePack, and 21 µs as a Protobuf
# message with maps. The broker decodes every entry on its event loop. Brokers of different versions
# exchange entries, so the struct may only gain members at its end.
_encode = msgpack.Encoder().encode
decode_entry = msgpack.Decoder(LogEntry).decode


class LogEntryCollector(HitCollector):
    """Hits whose values are encoded entries, so that the broker need not parse any line."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(request, term)
        assert isinstance(term, Pipeline)
        self._pipeline = term
        self.sorts_by_record_nanos = False
        times_ms = searched_times(request)
        # The first and the last millisecond, and the nanoseconds of each that are in the range.
        self._first_ms = times_ms.start
        self._last_ms = times_ms.stop - 1
        self._start_nanos = request.log_entries.start_nanos
        self._stop_nanos = NANOS_PER_MS - request.log_entries.end_nanos

    def nanos_of(self, rows: "SelectedRows") -> "Integers":
        """Return ``loki_nanos``."""
        return rows.loki_nanos

    def unreturned(self, rows: "SelectedRows") -> "SelectedRows":
        """Return the rows after the search's position whose exact time is in the range."""
        rows = super().unreturned(rows)
        is_at_edge = (rows.sort_ms == self._first_ms) | (rows.sort_ms == self._last_ms)
        if not is_at_edge.any():
            return rows
        edge = rows.take(is_at_edge)
        is_early = (edge.sort_ms == self._first_ms) & (edge.loki_nanos < self._start_nanos)
        is_late = (edge.sort_ms == self._last_ms) & (edge.loki_nanos >= self._stop_nanos)
        is_wanted = ~is_at_edge
        is_wanted[is_at_edge] = ~(is_early | is_late)
        return rows.take(is_wanted)

    def add_hit(self, rows: "SelectedRows", index: int, nanos: int) -> None:
        """Add one row as an entry."""
        sort_ms = rows.sort_ms.item(index)
        offset = rows.offsets.item(index)
        found = self._pipeline.process(rows.line(index))
        assert found is not None
        time_ns = sort_ms * NANOS_PER_MS + nanos
        time_ns = max(-_TIME_NS_MAX, min(time_ns, _TIME_NS_MAX))
        fields = found.unhidden_fields()
        fields.pop(LEVEL.name, None)  # Grafana would prefer its spelling to `detected_level`.
        entry = LogEntry(time_ns, found.text, found.stream, found.metadata, found.parsed | fields)
        hit = search_pb.SearchHit(topic=self._request.topic, nanos=nanos)
        hit.record.partition = self._request.partition
        hit.record.offset = offset
        hit.record.value = _encode(entry)
        self._keep((sort_ms, nanos, offset), hit)


class LogEntryRange:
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
        request.log_entries.SetInParent()
        if not request.HasField("since_ms"):
            return
        start_ns, end_ns = self._range_ns
        time_ms, nanos = self._crowded.get((request.topic, request.partition), (0, ()))
        if nanos and len(nanos) == self._limit:
            last_ns = time_ms * NANOS_PER_MS + nanos[-1]
            if self._backward:
                start_ns = last_ns
            else:
                end_ns = last_ns + 1
        request.since_ms, request.log_entries.start_nanos = divmod(start_ns, NANOS_PER_MS)
        if end_ns is not None:
            request.until_ms = -(-end_ns // NANOS_PER_MS)
            request.log_entries.end_nanos = -end_ns % NANOS_PER_MS

    def add(self, response: pb.SearchSpanResponse) -> Iterable[None]:
        """Note the times of a scan whose hits all have the same timestamp."""
        hits = response.hits
        times_ms = response.hit_times_ms
        if len(hits) > 1 and times_ms[0] == times_ms[-1]:
            place = hits[0].topic, hits[0].record.partition
            time_ms = times_ms[0]
            known_ms, known = self._crowded.get(place, (time_ms, ()))
            nanos = {hit.nanos for hit in hits}.union(known if known_ms == time_ms else ())
            first = sorted(nanos, reverse=self._backward)[: self._limit]
            self._crowded[place] = time_ms, array("I", first)
        return ()
