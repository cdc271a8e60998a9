"""The lines that a filter is evaluated on, in the forms that its terms need."""

from collections.abc import Callable
from functools import cached_property

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.cells import MatchVerdict
from millstream_server.logs.columns.header_values import HeaderValues
from millstream_server.logs.columns.table import Cells, FieldTable, Integers
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.fields.bulk.origins import label_name, with_labels
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.bulk.spelling.texts import SpelledTexts
from millstream_server.logs.fields.loki.streams import DERIVED_FROM


class LineBlock:
    """Each form of the lines is built on first use."""

    #: The line parser reads fewer lines in less time than the bulk parser needs to start.
    parsed_lines_min = 24

    def __init__(
        self, lines: ParsedLines, topic: str, read_keys: Callable[[], pa.Array], stored: FieldTable
    ) -> None:
        self.lines = lines
        self.topic = topic
        #: The cells that need no parsing.
        self.stored = stored.with_events(lines.raw.is_event)
        self._read_keys = read_keys

    def __len__(self) -> int:
        return len(self.lines)

    def take(self, rows: Integers) -> "LineBlock":
        """Return a copy of some lines, none of which has been parsed."""
        lines = ParsedLines(self.lines.raw.take(rows))
        columns = {
            name: cells._replace(codes=cells.codes[rows])
            for name, cells in self.stored.columns.items()
        }
        stored = FieldTable(len(rows), columns)
        return LineBlock(lines, self.topic, lambda: buffers.taken(self.keys, rows), stored)

    def label_cells(self, field: str) -> Cells:
        """Return the cells of a ``label_field``. The lines are parsed only if they determine it."""
        cells = self.stored.cells(field)
        if not cells.irregular().any():
            return cells
        origins = self.lines.origins
        if label_name(field) in DERIVED_FROM and None in origins.cells(field).distinct:
            return self.lines.table([field]).cells(field)
        return with_labels(FieldTable(len(self), {}), [field], origins.cells).cells(field)

    @cached_property
    def keys(self) -> pa.Array:
        """The keys, as a binary array that may have nulls."""
        return self._read_keys()

    @cached_property
    def texts(self) -> TextColumn:
        """The values, with their colour codes."""
        return TextColumn.decoded(self.lines.raw.values)

    @cached_property
    def spelled(self) -> SpelledTexts:
        """The values, without any parsing."""
        return SpelledTexts(self.texts)

    @cached_property
    def headers(self) -> HeaderValues:
        """The headers."""
        return HeaderValues(self.lines.raw.headers)

    @property
    def written(self) -> "LineBlock":
        """The same lines without the fields that the scan has added."""
        return self if self.lines.raw.written_values is None else self._written

    @cached_property
    def _written(self) -> "LineBlock":
        return LineBlock(self.lines.written, self.topic, self._read_keys, self.stored)

    def undecided(self) -> MatchVerdict:
        """Return the verdict that any line may match."""
        return MatchVerdict(np.zeros(len(self), bool), np.ones(len(self), bool))

    def refined(
        self, known: MatchVerdict, decide: Callable[["LineBlock"], MatchVerdict]
    ) -> MatchVerdict:
        """Add the verdict of a function that gets at least the lines which are still open."""
        rows = np.flatnonzero(known.possible & ~known.certain)
        if not len(rows):
            return known
        if is_most(len(rows), len(self)):
            certain, possible = decide(self)
            return with_rows(known, rows, MatchVerdict(certain[rows], possible[rows]))
        return with_rows(known, rows, decide(self.take(rows)))


def is_most(count: int, total: int) -> bool:
    """True if it is better to evaluate all lines than a copy of some, because the forms that are
    built for all lines also serve other terms."""
    return 2 * count >= total


def with_rows(known: MatchVerdict, rows: Integers, found: MatchVerdict) -> MatchVerdict:
    """Return a verdict in which some open rows have the entries of another one."""
    certain = known.certain.copy()
    possible = known.possible.copy()
    certain[rows] = found.certain
    possible[rows] = found.possible
    return MatchVerdict(certain, possible)
