"""Collects the lines of a log query in one scan. No I/O."""

from msgspec import msgpack

from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Line
from millstream_server.logs.line.fine_time import NANOS_PER_MS
from millstream_server.logs.line.streams import loki_nanos
from millstream_server.search.language.terms import Term
from millstream_server.search.logql.lines.entry import Entry
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.scan.hits import Hits
from millstream_server.search.scan.time_range import searched_times
from millstream_server.storage.batches.kafka_records import Fields

# A record's timestamp can lie beyond the years that 64 bits of nanoseconds cover.
_TIME_NS_MAX = (1 << 63) - 1
_encode = msgpack.Encoder().encode


class EntryHits(Hits):
    """Hits whose values are encoded entries, so that the broker need not parse any line."""

    def __init__(self, request: pb.SearchSpanRequest, query: Term | None) -> None:
        super().__init__(request, None)
        assert isinstance(query, Pipeline)
        self._pipeline = query
        times_ms = searched_times(request)
        self._start_ns = times_ms.start * NANOS_PER_MS + request.entries.start_nanos
        self._end_ns = times_ms.stop * NANOS_PER_MS - request.entries.end_nanos

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Add a record that matches, if its exact time is in the range."""
        place = self._request.topic, self._request.partition, offset
        nanos = loki_nanos(fields[3], fields[4], sort_ms, place)
        time_ns, position = sort_ms * NANOS_PER_MS + nanos, (sort_ms, nanos, offset)
        if not self._start_ns <= time_ns < self._end_ns or self._was_returned(position):
            return
        found = None if line is None else self._pipeline.process(line)
        assert found is not None
        time_ns = max(-_TIME_NS_MAX, min(time_ns, _TIME_NS_MAX))
        entry = Entry(time_ns, found.text, found.stream, found.metadata, found.parsed)
        hit = search_pb.SearchHit(topic=self._request.topic, nanos=nanos)
        hit.record.partition = self._request.partition
        hit.record.offset, hit.record.value = offset, _encode(entry)
        self._keep(position, hit)
