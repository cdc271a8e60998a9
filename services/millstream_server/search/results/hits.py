"""The records that match, as hits. No I/O.

Hits need no merge of their own, because every search sorts the hits of its scans by time.
"""

from collections.abc import Iterable, Sequence
from operator import gt, itemgetter, lt
from typing import TYPE_CHECKING

from millstream.v1 import errors_pb2
from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.derived_fields.extractions import Extraction, extracted_names
from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.logs.fields.core_fields import CORE_NAMES, interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.traces.spans import is_received_span
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.search.language.parser import extractions_in
from millstream_server.search.results.decoded_parts import add_decoded_parts
from millstream_server.search.results.nested_json import objects_at
from millstream_server.search.scan.collectors import SortedCollector
from millstream_server.search.terms.term import Term
from millstream_server.storage.batches.plain_records import plain_record

if TYPE_CHECKING:  # The broker imports this module, and must not load numpy.
    from millstream_server.logs.columns.table import Integers
    from millstream_server.search.scan.selected_rows import SelectedRows

# The nanoseconds of this many rows are found together. The size of the hits may allow fewer.
_ROWS_PER_CALL = 512
_TEXT_LENGTH_MAX = 200
_MATCHES_MAX = 16
# A message has at most 16 MiB, and also holds other hits and a cursor.
_HIT_MIB_MAX = 15
_ALL = "*"


class HitSelection:
    """The ``Aggregation`` of a search that returns its hits."""

    def __init__(self, request: search_pb.SearchRequest, *, skips_spans: bool = False) -> None:
        self._options = pb.HitOptions(
            text=request.text,
            highlight=request.highlight,
            interpret=request.interpret,
            fields=request.fields,
            skips_spans=skips_spans,
        )

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Ask a scan for hits."""
        request.hits.CopyFrom(self._options)

    def add(self, response: pb.SearchSpanResponse) -> Iterable[None]:
        """Leave the hits to the search."""
        return ()


class HitCollector(SortedCollector):
    """The hits of a scan."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        self._request = request
        self._highlighted = term if request.hits.highlight else None
        self._extractions = extractions_in(request.query)
        self._extracted_names = extracted_names(self._extractions)
        self._as_text = request.hits.text
        self._hits: list[tuple[tuple[int, int, int], search_pb.SearchHit]] = []
        self._size_bytes = 0
        self._too_large_offset: int | None = None
        self.sorts_by_record_nanos = request.sort_by_nanos

    def add_rows(self, rows: "SelectedRows") -> int:
        """Add the nearest rows that the search has not returned before."""
        wanted = self.unreturned(rows)
        hits_left = max(1, self._request.hits_max - len(self._hits))
        portion = wanted.nearest(min(hits_left, _ROWS_PER_CALL))
        if not len(portion):
            return len(rows)
        nanos = self.nanos_of(portion).tolist()
        for index in portion.one_by_one():
            self.add_hit(portion, index, nanos[index])
            if self.is_full or rows.context.is_late():
                break
        return rows.count_through(int(rows.rows.searchsorted(portion.rows[index])))

    def nanos_of(self, rows: "SelectedRows") -> "Integers":
        """Return ``record_nanos``, or zeros for a search that does not sort by them."""
        return rows.record_nanos if self.sorts_by_record_nanos else 0 * rows.rows

    def unreturned(self, rows: "SelectedRows") -> "SelectedRows":
        """Return the rows after the search's position. The time range of the scan has excluded the
        milliseconds before it."""
        if not self._request.HasField("after"):
            return rows
        after = self._request.after
        is_tied = rows.sort_ms == after.timestamp_ms
        if not is_tied.any():
            return rows
        tied = rows.take(is_tied)
        nanos = self.nanos_of(tied)
        is_after = lt if self._request.newest_first else gt
        has_later_offset = (nanos == after.nanos) & is_after(tied.offsets, after.offset)
        is_wanted = ~is_tied
        is_wanted[is_tied] = is_after(nanos, after.nanos) | has_later_offset
        return rows.take(is_wanted)

    def add_hit(self, rows: "SelectedRows", index: int, nanos: int) -> None:
        """Add one row."""
        request = self._request
        _, _, key, value, headers = rows.stored_record(index)
        record = plain_record(key, value, headers, text=self._as_text)
        record.partition = request.partition
        record.offset = rows.offsets.item(index)
        record.timestamp_ms = rows.times_ms.item(index)
        record.leader_epoch = rows.epochs.item(index)
        hit = search_pb.SearchHit(topic=request.topic, record=record, nanos=nanos)
        hit.is_event = rows.context.parsers.reads_events
        add_decoded_parts(hit, key, value, headers, rows.context.schemas)
        if self._highlighted is not None:
            texts = dict.fromkeys(map(_start_of, self._highlighted.matched_texts(rows.line(index))))
            hit.matches.extend(list(filter(None, texts))[:_MATCHES_MAX])
        if not (request.hits.skips_spans and is_received_span(value or b"")):
            self._add_fields(hit, rows, index)
        self._keep((rows.sort_ms.item(index), nanos, record.offset), hit)

    def _add_fields(self, hit: search_pb.SearchHit, rows: "SelectedRows", index: int) -> None:
        options = self._request.hits
        if options.interpret:
            line = rows.line(index)
            extracted = values_of(line, self._extracted_names, self._extractions)
            hit.line.CopyFrom(interpret(line, hit.record.timestamp_ms, extracted))
        if options.fields:
            hit.fields.update(values_of(rows.line(index), options.fields, self._extractions))

    def _keep(self, position: tuple[int, int, int], hit: search_pb.SearchHit) -> None:
        request = self._request
        size_bytes = hit.ByteSize()
        if size_bytes > _HIT_MIB_MAX << 20:
            hit.ClearField("line")  # The record alone may fit.
            size_bytes = hit.ByteSize()
        if size_bytes > _HIT_MIB_MAX << 20 and hit.decoded_value.text:
            hit.decoded_value.text = ""
            hit.decoded_value.problem = (
                f"its decoded text is too large for a hit of {_HIT_MIB_MAX} MiB"
            )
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


def _start_of(text: str) -> str:
    """Return a prefix without an ellipsis, which a client can still find in the line."""
    return without_surrogates(text[:_TEXT_LENGTH_MAX])


def values_of(
    line: ParsedLine, names: Sequence[str], extractions: tuple[Extraction, ...]
) -> dict[str, str]:
    """Return the value of each named field that a line has. ``*`` stands for all its own and
    extracted fields. Several values are joined with commas, except that a core field has only the
    value that is displayed. An event's objects are JSON, if they are named."""
    named = names
    if _ALL in names:
        names = sorted({*names, *CORE_NAMES, *line.names(), *extracted_names(extractions)})
    values = {}
    for name in names:
        value = _value_of(field_for(name, extractions), line)
        if value is None and line.is_event and name in named:
            value = objects_at(line.resolved_value, name)
        if value is not None:
            values[without_surrogates(name)] = str(without_surrogates(value))
    return values


def _value_of(field: LineField, line: ParsedLine) -> str | None:
    values = field.read(line)
    if len(values.own) <= 1 or field.name in CORE_NAMES:
        return values.main_text
    return ", ".join(values.listed_texts) if values.exists(with_mentions=False) else None
