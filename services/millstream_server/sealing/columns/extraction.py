"""Extracts the cells of some fields from many lines.

Looking up each field in each line would take too long. This module collects the inputs of each
lookup in bulk, and asks the parser about one line for each distinct combination. The rules for
aliases, wrappers and headers thus remain in the parser alone.

For example, among a thousand JSON lines, the members that could hold the level may have only three
combinations of values. The parser then reads three lines, and the others get the same cells.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from itertools import count
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.line.fields import ZERO_IDS, LineField, ParsedLine
from millstream_server.logs.line.formats.json_object import JsonNumber
from millstream_server.logs.line.streams import Headers, without_mark
from millstream_server.sealing.columns.cells import IRREGULAR, Cell, cell_of, fits_cell
from millstream_server.sealing.columns.origins import (
    RowOrigins,
    label_fields,
    line_fields,
    with_labels,
)
from millstream_server.sealing.columns.shapes.objects import JsonObjects
from millstream_server.sealing.columns.shapes.plain_json import plain_objects
from millstream_server.sealing.columns.shapes.shape import LineShape, shapes_of
from millstream_server.sealing.columns.table import Cells, FieldTable, Integers

# A longer value is rarely a log line, and may take seconds to parse. Its cells may be irregular.
_HUGE_BYTES = 256 * 1024
# Larger blocks are slower, because their decoded objects do not fit into the processor's cache.
_BLOCK_LINES = 1536
# Each dot in a name doubles the number of places that may hold the field, and each place takes
# memory for a whole block.
_DEPTH_MAX = 8
_SCALARS = {str, int, JsonNumber}


class RawLines(NamedTuple):
    """The values of some records, and their headers if they have any."""

    values: Sequence[bytes | None]
    headers: Sequence[Headers] | None

    def is_huge(self, row: int) -> bool:
        """True if parsing a line is left to the searches that need it."""
        return len(self.values[row] or b"") > _HUGE_BYTES

    def line(self, row: int) -> ParsedLine:
        """Return one line, without its topic and key."""
        return ParsedLine("", None, self.values[row], self.headers[row] if self.headers else ())


def extract(
    fields: Sequence[str],
    lines: RawLines,
    *,
    only_plain_json: bool = False,
    on_plain_json: Callable[[Integers, JsonObjects], None] | None = None,
) -> FieldTable:
    """Return a column for each of these fields that can have one. With
    ``only_plain_json``, the lines that cannot be decoded in bulk get irregular cells.
    ``on_plain_json`` receives the rows and the objects of the lines that can."""
    row_count = len(lines.values)
    names = [name for name in dict.fromkeys(line_fields(fields)) if name.count(".") < _DEPTH_MAX]
    wanted = [field for field in map(LineField, names) if field.is_only_found_by_name]
    header_codes, header_lists = _distinct_headers(lines)
    builders = [_ColumnBuilder(field, header_codes, header_lists) for field in wanted]
    others = []
    for rows in _blocks(np.arange(row_count if wanted else 0)):
        values = [value or b"" for value in lines.values[rows[0] : rows[-1] + 1]]
        objects, plain = plain_objects(wanted, values, needs_other_members=bool(on_plain_json))
        if len(plain):
            shape = LineShape(None, rows[plain], [objects])
            parsed = _ParsedLines(lines)
            for builder in builders:
                builder.add(shape, parsed.__getitem__)
            if on_plain_json:
                on_plain_json(shape.rows, objects)
            del objects, shape  # The next block reuses their memory while it is in the cache.
        if not only_plain_json:
            others += [row for row in np.delete(rows, plain).tolist() if not lines.is_huge(row)]
    for rows in _blocks(np.array(others)):
        block = {row: lines.line(row) for row in rows.tolist()}
        for shape in shapes_of(block):
            for builder in builders:
                builder.add(shape, block.__getitem__)
    table = FieldTable(row_count, {builder.field.name: builder.cells() for builder in builders})
    if labels := label_fields(fields):
        return with_labels(table, labels, RowOrigins.of(row_count, lines.headers).cells)
    return table


def _blocks(rows: NDArray[np.intp]) -> list[NDArray[np.intp]]:
    return np.array_split(rows, len(rows) // _BLOCK_LINES or 1) if len(rows) else []


def _distinct_headers(lines: RawLines) -> tuple[Integers, list[Headers]]:
    """Return a code for the headers of each row, and the headers for each code."""
    rows = lines.headers or [()]
    if rows.count(rows[0]) == len(rows):
        return np.zeros(len(lines.values), np.intp), [rows[0]]
    codes: dict[Headers, int] = {}
    row_codes = [codes.setdefault(tuple(without_mark(headers)), len(codes)) for headers in rows]
    return np.array(row_codes), list(codes)


class _ParsedLines(dict[int, ParsedLine]):
    """Parses each row on its first use."""

    def __init__(self, lines: RawLines) -> None:
        self._lines = lines

    def __missing__(self, row: int) -> ParsedLine:
        return self.setdefault(row, self._lines.line(row))


class _ParserResults:
    """The parser's results for lines with the same formats, and inputs of the same origins."""

    def __init__(self) -> None:
        #: Numbers the distinct inputs in the order of their first lookup.
        self.numbers: dict[Hashable, int] = defaultdict(count().__next__)
        #: The code of the cell for each of these numbers.
        self.codes = np.empty(0, np.int32)
        #: Inputs, with ``...`` in place of their only value, for which the cell is that value.
        self.verbatim: set[Hashable] = set()


class _ColumnBuilder:
    """Collects the cells of one field, shape by shape."""

    def __init__(
        self, field: LineField, header_codes: Integers, header_lists: list[Headers]
    ) -> None:
        self.field = field
        # These values do not count as existing, or may equal a JSON constant beside them.
        self._special = {ZERO_IDS.get(field.name), "null", "true", "false"}
        self._header_codes = header_codes
        own = [
            tuple([(name, value) for name, value in headers if name in field.header_names])
            for headers in header_lists
        ]
        # Headers that all lines share are not an input.
        self._headers = own if len(set(own)) > 1 else own[:1]
        self._may_be_verbatim = not (field.is_level or any(own))
        self._codes = np.zeros(len(header_codes), np.int32)
        self._distinct: dict[Cell, int] = {IRREGULAR: 0}
        self._results: dict[Hashable, _ParserResults] = defaultdict(_ParserResults)

    def cells(self) -> Cells:
        return Cells(self._codes, list(self._distinct))

    def add(self, shape: LineShape, line_at: Callable[[int], ParsedLine]) -> None:
        """Fill the rows of a shape."""
        rows = shape.rows
        inputs = shape.inputs(self.field)
        origins = [origin for origin, _ in inputs]
        columns = [values for _, values in inputs]
        if len(self._headers) > 1:
            columns.append(list(map(self._headers.__getitem__, self._header_codes[rows].tolist())))
        results = self._results[shape.formats, *origins]
        # Without any inputs, the first line stands for all.
        columns = columns or [[None]]
        keys = columns[0] if len(columns) == 1 else list(zip(*columns, strict=True))
        numbers = np.fromiter(map(results.numbers.__getitem__, keys), np.intp, len(keys))
        known = len(results.codes)
        if known < len(results.numbers):
            examples = np.empty(len(results.numbers), np.intp)
            examples[numbers] = np.arange(len(keys))
            verbatim = results.verbatim
            distinct = self._distinct
            codes = []
            for index in examples[known:].tolist():
                key = keys[index]
                # Most new values are numbers, which need few checks.
                if type(key) is int and abs(key) < 1 << 64 and ... in verbatim:
                    codes.append(distinct.setdefault(str(key), len(distinct)))
                    continue
                text, pattern = self._only_value(key, len(columns))
                cell: Cell = text
                if text is None or pattern not in verbatim:
                    cell = cell_of(self.field, line_at(int(rows[index])))
                    if text is not None and cell == text:
                        verbatim.add(pattern)
                codes.append(distinct.setdefault(cell, len(distinct)))
            results.codes = np.append(results.codes, codes)
        self._codes[rows] = results.codes.take(numbers)

    def _only_value(self, key: Any, input_count: int) -> tuple[str | None, Hashable]:
        """Return the only value among a line's inputs, if the parser treats it like any other
        value, and the inputs with ``...`` in its place."""
        pattern: Hashable = ...
        if input_count == 1:
            text = str(key) if type(key) in _SCALARS else None
        else:
            texts = {str(value) for value in key if type(value) in _SCALARS}
            text = texts.pop() if len(texts) == 1 else None
            pattern = tuple([... if type(value) in _SCALARS else value for value in key])
        if (
            text is None
            or not self._may_be_verbatim
            or text in self._special
            or not fits_cell(text)
        ):
            return None, None
        return text, pattern
