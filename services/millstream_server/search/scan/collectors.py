"""Chooses what a scan does with the records that match. No I/O."""

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Line
from millstream_server.search.language.erasure_query import ErasureQuery
from millstream_server.search.language.terms import Term
from millstream_server.search.scan.counts import Counts, FineBorders, Groups
from millstream_server.search.scan.hits import Hits
from millstream_server.search.scan.matches import Matches
from millstream_server.search.scan.source import Candidate
from millstream_server.search.scan.split_pieces import SplitPieces
from millstream_server.storage.batches.kafka_records import Fields


class Collector(Protocol):
    """Builds the bounded result of one scan."""

    #: True if ``add`` needs the parsed line even when there is no query.
    needs_lines: bool
    #: True if the scan should stop, and leave the rest of its chunk to other scans.
    is_full: bool

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Take a record that matches. Time ranges and buckets apply to ``sort_ms``."""

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the result into a response."""


@runtime_checkable
class BulkCollector(Collector, Protocol):
    """A collector that decodes lines itself, and can exceed its limits by some hundred lines."""

    def add_all(self, hits: Sequence[Candidate]) -> None:
        """Take several records that match."""


@runtime_checkable
class GroupCollector(Collector, Protocol):
    """A collector that also accepts lines which were counted as the request's ``count`` says."""

    @property
    def borders(self) -> FineBorders | None:
        """None if the timestamp of a line determines its bucket."""

    def add_groups(self, groups: Groups) -> None:
        """Add lines that were counted by their summaries or columns."""


def collector_for(request: pb.SearchSpanRequest, query: Term | None) -> Collector:
    """Return the collector that a request selects."""
    if request.HasField("entries"):
        from millstream_server.search.scan.entry_hits import EntryHits

        return EntryHits(request, query)
    if request.streams:
        from millstream_server.search.scan.stream_counts import StreamCollector

        return StreamCollector(request)
    if request.HasField("pieces"):
        return SplitPieces(request)
    if isinstance(query, ErasureQuery):
        return Matches(request, query)
    if request.HasField("list_fields"):
        # A worker that only searches need not load numpy.
        from millstream_server.search.scan.field_counts import FieldCollector

        return FieldCollector(request)
    if request.HasField("signatures"):
        from millstream_server.search.scan.signature_counts import SignatureCounts

        return SignatureCounts(request)
    if request.samples:
        from millstream_server.search.scan.samples import CountedSamples, Samples

        return (CountedSamples if request.count.interval_ms else Samples)(request, query)
    return Counts(request) if request.HasField("count") else Hits(request, query)
