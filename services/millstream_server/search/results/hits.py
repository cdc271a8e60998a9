"""The records that match, as hits. No I/O.

Hits need no merge of their own, because every search sorts the hits of its scans by time.
"""

from collections.abc import Iterable
from operator import itemgetter

from millstream.v1 import errors_pb2
from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.core_fields import interpret
from millstream_server.logs.line.fields import ParsedLine, without_surrogates
from millstream_server.logs.line.streams import record_nanos
from millstream_server.search.language.terms import Term
from millstream_server.search.scan.collectors import LineCollector
from millstream_server.storage.batches.kafka_records import Fields
from millstream_server.storage.batches.plain_records import plain_record

_TEXT_LENGTH_MAX = 200
_MATCHES_MAX = 16
# A message has at most 16 MiB, and also holds other hits and a cursor.
_HIT_MIB_MAX = 15


class HitSelection:
    """The ``Aggregation`` of a search that returns its hits."""

    def __init__(self, request: search_pb.SearchRequest) -> None:
        self._options = pb.HitOptions(
            text=request.text, highlight=request.highlight, interpret=request.interpret
        )

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Ask a scan for hits."""
        request.hits.CopyFrom(self._options)

    def add(self, response: pb.SearchSpanResponse) -> Iterable[None]:
        """Leave the hits to the search."""
        return ()


class HitCollector(LineCollector):
    """The hits of a scan."""

    returns_hits = True

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        self._request = request
        self._highlighted = term if request.hits.highlight else None
        self._as_text = request.hits.text
        self._hits: list[tuple[tuple[int, int, int], search_pb.SearchHit]] = []
        self._size_bytes = 0
        after = request.after
        self._after = (
            (after.timestamp_ms, after.nanos, after.offset) if request.HasField("after") else None
        )
        self._too_large_offset: int | None = None
        self.needs_lines = request.hits.interpret
        self.sorts_by_record_nanos = request.sort_by_nanos

    def add(
        self,
        sort_ms: int,
        time_ms: int,
        offset: int,
        epoch: int,
        fields: Fields,
        line: ParsedLine | None,
    ) -> None:
        """Add a record that matches, unless the search has returned it before."""
        request = self._request
        _, _, key, value, headers = fields
        nanos = record_nanos(value, headers, sort_ms) if self.sorts_by_record_nanos else 0
        position = sort_ms, nanos, offset
        if self._was_returned(position):
            return
        record = plain_record(key, value, headers, text=self._as_text)
        record.partition = request.partition
        record.offset = offset
        record.timestamp_ms = time_ms
        record.leader_epoch = epoch
        hit = search_pb.SearchHit(topic=request.topic, record=record, nanos=nanos)
        if self._highlighted is not None and line is not None:
            texts = dict.fromkeys(map(_shortened, self._highlighted.matched_texts(line)))
            hit.matches.extend(list(filter(None, texts))[:_MATCHES_MAX])
        if self.needs_lines and line is not None:
            hit.line.CopyFrom(interpret(line, time_ms))
        self._keep(position, hit)

    def _was_returned(self, position: tuple[int, int, int]) -> bool:
        after = self._after
        if after is None:
            return False
        return position >= after if self._request.newest_first else position <= after

    def _keep(self, position: tuple[int, int, int], hit: search_pb.SearchHit) -> None:
        request = self._request
        size_bytes = hit.ByteSize()
        if size_bytes > _HIT_MIB_MAX << 20:
            hit.ClearField("line")  # The record alone may fit.
            size_bytes = hit.ByteSize()
        if size_bytes > _HIT_MIB_MAX << 20:
            self._too_large_offset = hit.record.offset
            return
        self._hits.append((position, hit))
        self._size_bytes += size_bytes
        self.has_hits = True
        self.is_full = len(self._hits) >= request.hits_max or self._size_bytes >= request.bytes_max

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the hits into a response, sorted."""
        self._hits.sort(key=itemgetter(0), reverse=self._request.newest_first)
        response.hits.extend(hit for _, hit in self._hits)
        response.hit_times_ms.extend(time_ms for (time_ms, _, _), _ in self._hits)
        if self._too_large_offset is not None:
            response.error = errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
            response.message = (
                f"the hit at offset {self._too_large_offset} was omitted, because it is larger "
                f"than {_HIT_MIB_MAX} MiB"
            )


def _shortened(text: str) -> str:
    return without_surrogates(text[:_TEXT_LENGTH_MAX])
