"""The interface between a scan and the kinds of result, and the table of those kinds. No I/O.

A *collector* builds the bounded result of one scan. The scan knows no kind of result. It passes the
matching rows of each block to ``add_rows``. The only shortcut is the summaries of a sealed segment:
for a count by level, one row group may arrive as finished counts, and the next one as rows.

The broker imports this module, so it must not load numpy.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from importlib import import_module
from typing import TYPE_CHECKING, NamedTuple

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.scan.source import StreamSink
from millstream_server.search.terms.term import Term
from millstream_server.storage.batches.kafka_records import Fields

if TYPE_CHECKING:
    from millstream_server.logs.columns.table import Integers
    from millstream_server.search.scan.selected_rows import SelectedRows


class LineCollector(ABC):
    """Builds the result of one scan from the rows that match."""

    #: True if the scan should stop, and leave the rest of its chunk to other scans.
    is_full = False
    #: If set, a source may pass whole streams to this function instead of yielding their rows.
    stream_sink: StreamSink | None = None
    #: If set, the collector needs no line whose cells show these labels after LogQL's ``| json``.
    json_labels: Sequence[str] = ()

    def __init__(self, term: Term | None) -> None:
        #: The filter that the scan applies. A collector may replace it with a cheaper equivalent.
        self.term = term

    @abstractmethod
    def add_rows(self, rows: "SelectedRows") -> int:
        """Take rows that match, and return their number. A collector that is full or out of time
        may take only ``rows.nearest(count)``, but at least one row."""

    @abstractmethod
    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the result into a response."""


class PerLineCollector(LineCollector):
    """Can take a single record, for the rows that it cannot take in bulk."""

    #: True if ``add`` needs the parsed line even when there is no filter.
    needs_lines = False

    def add_row(self, rows: "SelectedRows", index: int) -> None:
        """Pass one row to ``add``."""
        self.add(
            rows.sort_ms.item(index),
            rows.times_ms.item(index),
            rows.offsets.item(index),
            rows.epochs.item(index),
            rows.written_record(index),
            rows.line(index) if self.needs_lines or self.term is not None else None,
        )

    @abstractmethod
    def add(
        self,
        sort_ms: int,
        time_ms: int,
        offset: int,
        epoch: int,
        fields: Fields,
        line: ParsedLine | None,
    ) -> None:
        """Take a record that matches. Time ranges and buckets apply to ``sort_ms``."""


class SortedCollector(LineCollector):
    """Takes hits, which the broker sorts by their timestamps, nanoseconds and offsets."""

    has_hits = False
    #: True if the nanoseconds are ``record_nanos``.
    sorts_by_record_nanos = False

    @abstractmethod
    def nanos_of(self, rows: "SelectedRows") -> "Integers":
        """Return the nanoseconds by which some rows sort."""

    @abstractmethod
    def unreturned(self, rows: "SelectedRows") -> "SelectedRows":
        """Return those of some matching rows that the search still needs."""

    @abstractmethod
    def add_hit(self, rows: "SelectedRows", index: int, nanos: int) -> None:
        """Take one of the ``unreturned`` rows."""


class ResultKind(NamedTuple):
    """Locates the collector of a kind. Its module is imported on first use, because the broker
    must not load numpy."""

    module: str
    #: The class or function that is called with the request and its compiled filter.
    factory: str
    #: An erasure must also find aborted records, and must not fail on lines that cannot be parsed.
    is_for_erasure: bool = False
    #: Standing queries scan backwards, and need the rest of a chunk in one piece.
    is_standing: bool = False

    def new_collector(self, request: pb.SearchSpanRequest, term: Term | None) -> LineCollector:
        """Return the collector for one scan."""
        factory = getattr(import_module(self.module), self.factory)
        collector: LineCollector = factory(request, term)
        return collector


#: One row for each member of ``SearchSpanRequest.kind``.
KINDS = {
    "hits": ResultKind("millstream_server.search.results.hits", "HitCollector"),
    "counts": ResultKind("millstream_server.search.results.counts.collector", "CountCollector"),
    "fields": ResultKind("millstream_server.search.results.fields.collector", "FieldCollector"),
    "signatures": ResultKind(
        "millstream_server.search.results.patterns.collector", "SignatureCollector"
    ),
    "standing": ResultKind(
        "millstream_server.search.results.standing.collector",
        "standing_collector",
        is_standing=True,
    ),
    "log_entries": ResultKind("millstream_server.search.results.log_entries", "LogEntryCollector"),
    "samples": ResultKind("millstream_server.search.results.samples.collector", "sample_collector"),
    "streams": ResultKind("millstream_server.search.results.streams.collector", "StreamCollector"),
    "erasure_matches": ResultKind(
        "millstream_server.search.results.erasure_matches",
        "ErasureMatchCollector",
        is_for_erasure=True,
    ),
    "split_pieces": ResultKind(
        "millstream_server.search.results.split_pieces", "SplitPieceCollector", is_for_erasure=True
    ),
}


def kind_of(request: pb.SearchSpanRequest) -> ResultKind:
    """Return the kind of result that a request selects. The default is hits."""
    return KINDS[request.WhichOneof("kind") or "hits"]
