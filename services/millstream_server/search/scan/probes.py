"""Finds out whether any line of a chunk matches a probe. No I/O.

A *probe* is a query of which a search only wants to know whether any line matches. If
``status>=500`` finds nothing, the probe ``status=*`` shows whether there were no errors, or whether
no line has that field. The scan cannot tell, because it skips most lines.

Usually a hit or the first line of a sample matches the probe. Otherwise, the probe's own candidates
are examined, up to a limit. A probe is reported as excluded only if none is left.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from itertools import chain, islice

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.cells import MatchVerdict
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.search.scan.compiled import CompiledFilter, compiled
from millstream_server.search.scan.literal_rows import rows_with_literals
from millstream_server.search.scan.messages import ScanFilter, filter_of
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.scan.record_block import fields_named_by
from millstream_server.search.scan.row_filter import RowFilter
from millstream_server.search.scan.selected_rows import ScanContext, SelectedRows
from millstream_server.search.scan.source import RecordSource, Selection
from millstream_server.search.terms.operators import AnyOf
from millstream_server.search.terms.term import Term

# The work for a line is its size, plus this amount.
_PARSING_WORK = 1000
_SAMPLE_WORK_MAX = 1 << 20
_CANDIDATES_WORK_MAX = 1 << 20
# This covers a chunk of batches, but only a few row groups of a sealed segment.
_DECODED_BYTES_MAX = 16 << 20
_SAMPLE_LINES = 32
_NAMES_MAX = 200
_NAME_LENGTH_MAX = 100


class Probes:
    """The probes of one scan."""

    def __init__(
        self, request: pb.SearchSpanRequest, times_ms: range, is_late: Callable[[], bool]
    ) -> None:
        """Raises QueryError."""
        self._request = request
        self._asked = request.probes
        self._offsets = range(request.start_offset, request.end_offset)
        self._times_ms = times_ms
        self._is_late = is_late
        self._parsers = ParserSet.decode(request.parsers)
        # The probes share the parsed lines of this context.
        self._context = ScanContext(
            request.topic,
            request.partition,
            backwards=False,
            is_late=is_late,
            parsers=self._parsers,
        )
        self._work_left = 0
        # A line for each name that may be suggested in place of a missing field.
        self._examples: dict[str, ParsedLine] = {}
        #: The probes that no line has matched yet.
        self.pending = {
            text: term
            for text in self._asked.queries
            if (term := compiled(self._filter(text)).term)
        }

    def try_on(self, rows: SelectedRows) -> None:
        """Note the probes that any of some hits matches."""
        if not self.pending or not len(rows):
            return
        rows = rows.within(rows.context.for_side_work(self._is_late))
        for text, term in list(self.pending.items()):
            if _first_row_matches(term, rows) or _stored_verdict(term, rows).certain.any():
                del self.pending[text]
        # The probes share one filter, because each pass over the lines has a high fixed cost.
        while self.pending:
            line = _first_match(_any_of(tuple(self.pending), self._parsers), rows)
            if line is None or not self._try_line(line):
                return

    def finish(self, source: RecordSource, results: pb.ProbeResults) -> None:
        """Look for lines that match the remaining probes, and write the results."""
        for text in list(self.pending):
            if source.has_known_match(self._selection(self._filter(text))):
                del self.pending[text]
        if self.pending and not self._asked.hits_only and not self._begins_late(source):
            needs_names = not self.pending.keys() <= set(self._asked.level_queries)
            if not self._asked.without_sample:
                (self._sample if needs_names else self._count_sample)(source, results)
            self._examine_candidates(source, results)
            own_filter = filter_of(self._request)
            if needs_names and self.pending and own_filter.text and results.sampled_lines:
                self._work_left = _SAMPLE_WORK_MAX
                self._note_names(islice(self._lines(source, own_filter), _SAMPLE_LINES))
            self._write_names(results)
        results.matched.extend(text for text in self._asked.queries if text not in self.pending)

    def _try_line(self, line: ParsedLine) -> bool:
        """Note the probes that a line matches. Returns True if there are any."""
        matched = [text for text, term in self.pending.items() if term.matches(line)]
        for text in matched:
            del self.pending[text]
        return bool(matched)

    def _begins_late(self, source: RecordSource) -> bool:
        """True if the chunk begins after the time range, so a sample would probably be empty."""
        if not self._request.HasField("until_ms"):
            return False
        return source.begins_after(self._times_ms.stop, self._offsets)

    def _sample(self, source: RecordSource, results: pb.ProbeResults) -> None:
        self._work_left = _SAMPLE_WORK_MAX
        sample = []
        for line in islice(self._lines(source, ScanFilter()), _SAMPLE_LINES):
            results.sampled_lines += 1
            sample.append(line)
            self._try_line(line)
            if not self.pending:
                return
        self._note_names(sample)

    def _count_sample(self, source: RecordSource, results: pb.ProbeResults) -> None:
        """Count the lines of a sample. Any match among them is also among the first candidates of
        its probe, so only one line is tried, and only if it needs no decompression."""
        bytes_left = _DECODED_BYTES_MAX
        for step in source.steps(self._selection(ScanFilter())):
            if step.block is not None:
                rows = step.rows_in(self._offsets, self._times_ms)
                if len(rows) and not (results.sampled_lines or step.block.is_sealed):
                    self._try_line(SelectedRows(step.block, rows, self._context).line(0))
                results.sampled_lines = min(_SAMPLE_LINES, results.sampled_lines + len(rows))
                bytes_left -= step.size_bytes
            is_enough = results.sampled_lines == _SAMPLE_LINES or not self.pending
            if step.undecodable or is_enough or bytes_left <= 0:
                return

    def _note_names(self, lines: Iterable[ParsedLine]) -> None:
        for line in lines:
            self._examples |= dict.fromkeys(islice(line.names(), _NAMES_MAX), line)

    def _write_names(self, results: pb.ProbeResults) -> None:
        for name, line in islice(self._examples.items(), _NAMES_MAX):
            if 0 < len(name) <= _NAME_LENGTH_MAX and name.isprintable():
                results.fields.append(name)
                if number_in(LineField(name).read(line).main_text or "") is not None:
                    results.numeric_fields.append(name)

    def _examine_candidates(self, source: RecordSource, results: pb.ProbeResults) -> None:
        share = _CANDIDATES_WORK_MAX // max(1, len(self.pending))
        for text, term in list(self.pending.items()):
            self._work_left = share
            lines = self._lines(source, self._filter(text))
            first = list(islice(lines, 1))
            if any(map(term.matches, chain(first, lines))):
                del self.pending[text]
                continue
            self._note_names(first)  # A candidate may have the name in another letter case.
            if self._work_left > 0:
                results.excluded.append(text)

    def _filter(self, probe: str) -> ScanFilter:
        return ScanFilter(probe, parsers=self._parsers)

    def _selection(self, wanted: ScanFilter) -> Selection:
        return Selection(self._offsets, self._times_ms, wanted, backwards=False)

    def _lines(self, source: RecordSource, wanted: ScanFilter) -> Iterator[ParsedLine]:
        """Yield the candidates of a filter that are in the time range, while work is left. If any
        may be missing, no work is left afterwards."""
        bytes_left = _DECODED_BYTES_MAX
        for step in source.steps(self._selection(wanted)):
            # A batch that cannot be decoded leaves the question open.
            if step.undecodable or (step.block is not None and bytes_left <= 0):
                self._work_left = 0
                return
            if step.block is None:
                continue
            bytes_left -= step.size_bytes
            in_range = step.rows_in(self._offsets, self._times_ms)
            rows = SelectedRows(step.block, in_range, self._context)
            for line in _candidates(wanted, rows, self._work_left):
                self._work_left -= _PARSING_WORK + len(line.value or b"")
                yield line
                if self._work_left <= 0:
                    return


def _candidates(wanted: ScanFilter, rows: SelectedRows, work: int) -> Iterator[ParsedLine]:
    """Like ``RowFilter.screen``, but ignore what earlier parsing has found out. A line that does
    not match may have the name of a field in another letter case."""
    term, prefilter = compiled(wanted)
    if term is not None and rows.block.is_sealed:
        rows = rows.take(_stored_verdict(term, rows).possible)
    if not len(rows):
        return
    # If every row is a candidate, the first ones take all the work, and the rest is not searched.
    sizes = rows.block.sizes_at(rows.rows[: 1 + work // _PARSING_WORK])
    first_count = 1 + int(np.cumsum(sizes + _PARSING_WORK).searchsorted(work))
    for part in filter(len, (rows.nearest(first_count), rows.beyond(first_count))):
        numbers = rows_with_literals(prefilter, rows.block, part.rows)
        found = SelectedRows(rows.block, numbers, rows.context)
        yield from map(found.line, found.one_by_one())


def _stored_verdict(term: Term, rows: SelectedRows) -> MatchVerdict:
    return term.decide(rows.stored_table(fields_named_by(term)))


def _first_row_matches(term: Term, rows: SelectedRows) -> bool:
    """True if the first row is found to match, as it usually does. No value is decompressed."""
    if not rows.block.is_sealed:
        return term.matches(rows.line(0))
    first = rows.block.stored_row(rows.rows.item(0), fields_named_by(term))
    return bool(term.decide(first).certain[0])


@lru_cache(maxsize=64)  # The size is arbitrary. A search needs a few entries.
def _any_of(probes: tuple[str, ...], parsers: ParserSet) -> CompiledFilter:
    filters = [compiled(ScanFilter(probe, parsers=parsers)) for probe in probes]
    if len(filters) == 1:
        return filters[0]
    term = AnyOf([each.term for each in filters if each.term])
    return CompiledFilter(term, Prefilter(term.required(), parsers))


def _first_match(wanted: CompiledFilter, rows: SelectedRows) -> ParsedLine | None:
    """Return the first line that is found to match."""
    term, prefilter = wanted
    assert term is not None
    rows = rows.take(_stored_verdict(term, rows).possible)
    if len(rows) and not term.matches(rows.line(0)):
        rows = RowFilter(term, prefilter).matches(rows).rows
    return rows.line(0) if len(rows) else None
