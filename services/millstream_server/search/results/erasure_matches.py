"""The offsets of the records that an erasure removes. No I/O.

An erasure scans each partition on its leader, so `erasure/broker` merges these results.
"""

from millstream.logging.split_ids import split_ids_in
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.extraction.parsed_line import DecodedLine, ParsedLine
from millstream_server.schemas.decoding.records import decode_record
from millstream_server.schemas.decoding.resolving import Resolver
from millstream_server.search.language.erasure_query import ErasureQuery
from millstream_server.search.results.hits import HitCollector
from millstream_server.search.scan.collectors import LineCollector
from millstream_server.search.scan.record_block import fields_named_by
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.term import Term

# The broker's event loop handles each run.
_RUNS_MAX = 4096


class ErasureMatchCollector(LineCollector):
    """The matches of a forward scan, and the first of them as samples. The pieces of split lines
    are left out, because only their whole lines can be judged."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        assert isinstance(term, ErasureQuery)
        self._query = term
        self._samples = HitCollector(request, term)
        self._samples.is_full = not request.hits_max
        self._runs: list[pb.MatchedRun] = []
        self._further: list[pb.MatchedRun] = []
        self._other_case: list[pb.MatchedRun] = []

    def add_rows(self, rows: SelectedRows) -> int:
        """Add records that the erasure removes or reports. Those that their stored fields decide
        match with every reach."""
        is_decided = self._query.decide(rows.stored_table(fields_named_by(self._query))).certain
        resolver = rows.context.schemas.resolver
        renames = resolver.without_defaults if resolver and resolver.has_met_defaults else None
        for index in rows.one_by_one():
            _, _, _, _, headers = rows.record(index)
            if not split_ids_in(headers) and not (
                renames and self._needs_default(rows, index, renames)
            ):
                runs = self._runs if is_decided.item(index) else self._runs_for(rows.line(index))
                self._add_match(rows, index, runs)
            if self.is_full or rows.context.is_late():
                return rows.count_through(index)
        return len(rows)

    def _needs_default(self, rows: SelectedRows, index: int, renames: Resolver) -> bool:
        """True if a record matches only by a default, which is no data of its own."""
        _, _, key, value, headers = rows.stored_record(index)
        topic, parsers = rows.context.topic, rows.context.parsers
        decoded = decode_record(key, value, headers, rows.context.schemas, renames)
        if decoded is None:
            return False
        texts = decoded.key.text or key, decoded.value.text or value
        line = DecodedLine(topic, *texts, headers, parsers, rows.is_decoded(index))
        line.set_written(decoded.key.written or line.key, decoded.value.written or line.value)
        line.original = ParsedLine(topic, key, value, headers, parsers)
        is_erased = self._query.erases(rows.line(index))
        return not (self._query.erases(line) if is_erased else self._query.matches(line))

    def _runs_for(self, line: ParsedLine) -> list[pb.MatchedRun]:
        if self._query.erases(line):
            return self._runs
        return self._further if self._query.matches_anywhere(line) else self._other_case

    def _add_match(self, rows: SelectedRows, index: int, runs: list[pb.MatchedRun]) -> None:
        offset = rows.offsets.item(index)
        epoch = rows.epochs.item(index)
        if runs and (runs[-1].end_offset, runs[-1].leader_epoch) == (offset, epoch):
            runs[-1].end_offset += 1
        else:
            runs.append(
                pb.MatchedRun(start_offset=offset, end_offset=offset + 1, leader_epoch=epoch)
            )
        self.is_full = len(runs) >= _RUNS_MAX
        if runs is self._runs and not self._samples.is_full:
            self._samples.add_rows(rows.take(slice(index, index + 1)))

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the matches into a response. A sample that is too large is no error."""
        samples = pb.SearchSpanResponse()
        self._samples.write(samples)
        response.hits.extend(samples.hits)
        response.erasure_matches.matched.extend(self._runs)
        response.erasure_matches.further.extend(self._further)
        response.erasure_matches.other_case.extend(self._other_case)
