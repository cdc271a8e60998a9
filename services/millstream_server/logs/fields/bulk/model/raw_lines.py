"""The values and the headers of many records."""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import binary_array, strings_of, taken
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.formats.headers import Headers
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet

# A longer value is rarely a log line, and may take seconds to parse.
_HUGE_BYTES = 256 * 1024


class RawLines:
    """Records before any parsing."""

    def __init__(
        self,
        values: pa.Array,
        headers: HeaderSets,
        parsers: ParserSet = NO_PARSERS,
        is_event: Booleans | None = None,
        written_values: pa.Array | None = None,
    ) -> None:
        """``values`` is a binary array, which may have nulls. ``is_event`` marks the values that
        were decoded with a schema."""
        self.values = values
        #: The values without the fields that a query has added, or None if it has added none.
        self.written_values = written_values
        self.headers = headers
        #: The parsers that users have defined for the topic.
        self.parsers = parsers
        self._is_decoded = is_event
        #: ``ParsedLine.is_event`` for each line, or None if no line is an event.
        self.is_event = event_rows(len(values), parsers, is_event)
        self._strings = strings_of(values)

    @classmethod
    def of(
        cls, values: Sequence[bytes | None], headers: Sequence[Headers] | None = None
    ) -> "RawLines":
        """Return the columns of decoded records."""
        sets = HeaderSets.of(headers) if headers else HeaderSets.none(len(values))
        return cls(binary_array(values), sets)

    def __len__(self) -> int:
        return len(self.values)

    @property
    def sizes(self) -> Integers:
        """The size of each value in bytes."""
        return np.diff(self._strings.bounds)

    @property
    def is_huge(self) -> Booleans:
        """The lines whose parsing is left to the searches that need it."""
        return self.sizes > _HUGE_BYTES

    def starting_with(self, codes: bytes) -> Booleans:
        """Return the rows whose value begins with one of these bytes."""
        is_wanted = np.zeros(256, bool)
        is_wanted[list(codes)] = True
        bounds, data, _ = self._strings
        found: Booleans = self.sizes > 0
        found[found] = is_wanted.take(np.frombuffer(data, np.uint8)[bounds[:-1][found]])
        return found

    def take(self, rows: Integers) -> "RawLines":
        """Return a copy of some rows."""
        is_decoded = None if self._is_decoded is None else self._is_decoded[rows]
        written = None if self.written_values is None else taken(self.written_values, rows)
        return RawLines(
            taken(self.values, rows), self.headers.take(rows), self.parsers, is_decoded, written
        )

    def with_parsers(self, parsers: ParserSet) -> "RawLines":
        """Return the same records, for reading with other parsers."""
        return RawLines(self.values, self.headers, parsers, self._is_decoded, self.written_values)

    def as_written(self) -> "RawLines":
        """Return the same records, without the fields that a query has added."""
        if self.written_values is None:
            return self
        return RawLines(self.written_values, self.headers, self.parsers, self._is_decoded)

    def line(self, row: int) -> ParsedLine:
        """Return one line, without its topic and key."""
        bounds, data, _ = self._strings
        value = data[bounds[row] : bounds[row + 1]].tobytes()
        is_event = self.is_event is not None and bool(self.is_event[row])
        line = ParsedLine("", None, value, self.headers.at(row), self.parsers, is_event)
        if self.written_values is not None:
            line.set_written(None, self.written_values[row].as_py())
        return line


def event_rows(row_count: int, parsers: ParserSet, is_decoded: Booleans | None) -> Booleans | None:
    """Return the rows that are events, by their schemas or by their topic, or None if none is."""
    if parsers.reads_events:
        return np.ones(row_count, bool)
    return is_decoded if is_decoded is not None and is_decoded.any() else None
