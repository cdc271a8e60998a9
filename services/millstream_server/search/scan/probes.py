"""Finds out whether any line of a chunk matches a *probe*, such as ``status=*``. No I/O.

The scan skips most lines, so it cannot tell a missing field from a missing value. Usually a hit or
the first line of a sample matches the probe. Otherwise, the probe's own candidates are examined,
up to a limit. Only a probe whose candidates were all examined is reported as excluded.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Field, Line
from millstream_server.search.language.numbers import number_in
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.source import (
    Decode,
    RecordSource,
    Selection,
    candidates_in,
)

# The work for a line is its size, plus one of these amounts.
_PARSING_WORK = 1000
_SKIPPING_WORK = 20
_SAMPLE_WORK_MAX = 1 << 20
_CANDIDATES_WORK_MAX = 1 << 20
# This covers a chunk of batches, but only a few row groups of a sealed segment.
_DECODED_BYTES_MAX = 16 << 20
_SAMPLE_LINES = 32
_NAMES_MAX = 200
_NAME_LENGTH_MAX = 100


class Probes:
    """The probes of one scan."""

    def __init__(self, request: pb.SearchSpanRequest, times_ms: range) -> None:
        """Raises QueryError."""
        self._request = request
        self._offsets = range(request.start_offset, request.end_offset)
        self._times_ms = times_ms
        self._work_left = 0
        # A line for each name that may be suggested in place of a missing field.
        self._examples: dict[str, Line] = {}
        #: The probes that no line has matched yet.
        self.pending = {text: term for text in request.probes if (term := compiled(text)[0])}

    def try_on(self, line: Line) -> None:
        """Note the probes that a line matches."""
        for text in [text for text, term in self.pending.items() if term.matches(line)]:
            del self.pending[text]

    def finish(self, source: RecordSource, results: pb.ProbeResults) -> None:
        """Look for lines that match the remaining probes, and write the results."""
        for text in list(self.pending):
            if source.has_known_match(self._selection(text)):
                del self.pending[text]
        if self.pending and not self._request.probe_hits_only and not self._begins_late(source):
            # A batch that cannot be decoded leaves the question open. If it may have hits, the scan
            # reports it.
            with suppress(ValueError):
                if not self._request.probe_without_sample:
                    self._sample(source, results)
                self._examine_candidates(source, results)
                if self.pending and self._request.query and results.sampled_lines:
                    self._work_left = _SAMPLE_WORK_MAX
                    self._note_names(
                        islice(self._lines(source, self._request.query), _SAMPLE_LINES)
                    )
            self._write_names(results)
        results.matched.extend(text for text in self._request.probes if text not in self.pending)

    def _begins_late(self, source: RecordSource) -> bool:
        """True if the chunk begins after the time range, so a sample would probably be empty."""
        if not self._request.HasField("until_ms"):
            return False
        first_ms = source.bound_ms(range(1), self._offsets, backwards=False, is_late=lambda: False)
        return first_ms is not None and first_ms >= self._times_ms.stop

    def _sample(self, source: RecordSource, results: pb.ProbeResults) -> None:
        self._work_left, sample = _SAMPLE_WORK_MAX, []
        for line in islice(self._lines(source, ""), _SAMPLE_LINES):
            results.sampled_lines += 1
            sample.append(line)
            self.try_on(line)
            if not self.pending:
                return
        self._note_names(sample)

    def _note_names(self, lines: Iterable[Line]) -> None:
        for line in lines:
            self._examples |= dict.fromkeys(islice(line.names(), _NAMES_MAX), line)

    def _write_names(self, results: pb.ProbeResults) -> None:
        for name, line in islice(self._examples.items(), _NAMES_MAX):
            if 0 < len(name) <= _NAME_LENGTH_MAX and name.isprintable():
                results.fields.append(name)
                if number_in(Field(name).first_text(line) or "") is not None:
                    results.numeric_fields.append(name)

    def _examine_candidates(self, source: RecordSource, results: pb.ProbeResults) -> None:
        share = _CANDIDATES_WORK_MAX // max(1, len(self.pending))
        for text, term in list(self.pending.items()):
            self._work_left = share
            lines = self._lines(source, text)
            first = list(islice(lines, 1))
            if any(map(term.matches, chain(first, lines))):
                del self.pending[text]
                continue
            self._note_names(first)  # A candidate may have the name in another letter case.
            if self._work_left > 0:
                results.excluded.append(text)

    def _selection(self, query: str) -> Selection:
        return Selection(self._offsets, self._times_ms, query, False)

    def _blocks(self, source: RecordSource, query: str) -> Iterator[tuple[int, Decode]]:
        """Yield the first blocks that may match. If there are more, no work is left."""
        bytes_left = _DECODED_BYTES_MAX
        for index, decode in source.blocks(self._selection(query)):
            if bytes_left <= 0:
                self._work_left = 0
                return
            bytes_left -= source.size_bytes(range(index, index + 1))
            yield index, decode

    def _lines(self, source: RecordSource, query: str) -> Iterator[Line]:
        """Yield the candidates of a query that are in the time range, while work is left."""
        for sort_ms, _, _, _, fields in candidates_in(self._blocks(source, query)):
            if sort_ms in self._times_ms:
                self._work_left -= _PARSING_WORK + len(fields[3] or b"")
                yield Line(self._request.topic, *fields[2:])
            else:
                self._work_left -= _SKIPPING_WORK
            if self._work_left <= 0:
                return
