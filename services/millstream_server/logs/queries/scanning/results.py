"""Collects the records that match in one scan, as hits or as counts."""

from collections import Counter
from operator import itemgetter

from millstream.v1 import errors_pb2
from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.core_fields import interpret
from millstream_server.logs.line.fields import Field, Line, without_surrogates
from millstream_server.logs.line.levels import level_name
from millstream_server.logs.queries.language.terms import Term
from millstream_server.storage.batches.kafka_records import Fields
from millstream_server.storage.batches.plain_records import plain_record

_TEXT_LENGTH_MAX = 200
_MATCHES_MAX = 16
# A message has at most 16 MiB, and also holds other hits and a cursor.
_HIT_MIB_MAX = 15


class Hits:
    """The hits of a scan."""

    def __init__(self, request: pb.SearchSpanRequest, query: Term | None) -> None:
        self._request = request
        self._highlighted = query if request.highlight else None
        self._hits: list[tuple[tuple[int, int], search_pb.SearchHit]] = []
        self._size_bytes = 0
        self._too_large_offset: int | None = None
        #: True if ``add`` needs the parsed line even when there is no query.
        self.needs_lines = request.interpret
        self.is_full = False

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Add a record that matches."""
        request = self._request
        record = plain_record(*fields[2:], text=request.text)
        record.partition, record.offset = request.partition, offset
        record.timestamp_ms, record.leader_epoch = time_ms, epoch
        hit = search_pb.SearchHit(topic=request.topic, record=record)
        if self._highlighted is not None and line is not None:
            texts = dict.fromkeys(map(_shortened, self._highlighted.matched_texts(line)))
            hit.matches.extend(list(filter(None, texts))[:_MATCHES_MAX])
        if request.interpret and line is not None:
            hit.line.CopyFrom(interpret(line))
        if (size_bytes := hit.ByteSize()) > _HIT_MIB_MAX << 20:
            hit.ClearField("line")  # The record alone may fit.
            size_bytes = hit.ByteSize()
        if size_bytes > _HIT_MIB_MAX << 20:
            self._too_large_offset = offset
            return
        self._hits.append(((sort_ms, offset), hit))
        self._size_bytes += size_bytes
        self.is_full = len(self._hits) >= request.hits_max or self._size_bytes >= request.bytes_max

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the hits into a response, sorted."""
        self._hits.sort(key=itemgetter(0), reverse=self._request.newest_first)
        response.hits.extend(hit for _, hit in self._hits)
        response.hit_times_ms.extend(time_ms for (time_ms, _), _ in self._hits)
        if self._too_large_offset is not None:
            response.error = errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
            response.message = (
                f"the hit at offset {self._too_large_offset} was omitted, because it is larger "
                f"than {_HIT_MIB_MAX} MiB"
            )


class Counts:
    """The number of hits in each group."""

    def __init__(self, request: pb.SearchSpanRequest) -> None:
        self._fields = [Field(name) for name in request.count.fields]
        self._interval_ms = request.count.interval_ms
        self._origin_ms = request.count.origin_ms
        self._groups_max = request.hits_max
        self._counts: Counter[tuple[int | None, tuple[str, ...]]] = Counter()
        self.needs_lines = bool(self._fields)
        self.is_full = False

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Count a record that matches, under the timestamp to which a time range applies."""
        bucket_ms = None
        if self._interval_ms:
            bucket_ms = max(-(1 << 63), sort_ms - (sort_ms - self._origin_ms) % self._interval_ms)
        values = () if line is None else tuple([_group(field, line) for field in self._fields])
        self._counts[bucket_ms, values] += 1
        self.is_full = len(self._counts) >= self._groups_max

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the counts into a response."""
        for (bucket_ms, values), count in self._counts.items():
            response.counts.add(values=values, bucket_start_ms=bucket_ms, count=count)


def _group(field: Field, line: Line) -> str:
    text = level_name(line, field) if field.is_level else field.first_text(line)
    if text is None:  # A null has a group, and so does plain text as a message.
        text = next(iter(field.texts(line)), "")
    return _shortened(text)


def _shortened(text: str) -> str:
    return without_surrogates(text[:_TEXT_LENGTH_MAX])
