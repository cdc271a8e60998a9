"""Converts columns of cells to the Arrow arrays that a sealed file stores, and back.

Each field has a typed column. One more column has a JSON object with the notes of each row, by
field, or null if the row has none.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import lru_cache
from itertools import chain, compress, count, product, starmap
from typing import cast

import msgspec
import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import (
    Strings,
    binary_array,
    listed,
    nulls_of,
    number_array,
    numbers_of,
    string_array,
    strings_of,
    taken,
)
from millstream_server.logs.columns.cells import Booleans, Cell
from millstream_server.logs.columns.lists import Objects, identical_to, integers_of
from millstream_server.logs.columns.table import Cells, FieldTable, Floats, Integers, group_rows
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.own_values.cells import main_cell
from millstream_server.sealing.columns.notes import (
    IRREGULAR_NOTE,
    NO_NOTE,
    Note,
    Value,
)
from millstream_server.sealing.columns.schema import FIXED_KINDS, NOTES, FieldColumn, Kind
from millstream_server.sealing.columns.typed_values import joined_cells, split_cells

_TYPES = {"text": pa.string(), "integer": pa.int64(), "float": pa.float64()}
# Further cells of a field in a row group become irregular, so that notes do not store ids.
_NOTES_MAX = 256
# Up to this many combinations of a text and a note are joined faster one by one.
_COMBINED_CELLS_MAX = 128
_decode_notes = msgspec.json.Decoder(dict[str, Note]).decode
# A double keeps every decimal number with this many digits.
_EXACT_DIGITS = 15


def arrow_fields(columns: Sequence[FieldColumn]) -> list[pa.Field]:
    """Return the part of a file's schema that stores these columns."""
    fields = [pa.field(column.name, _TYPES[column.kind]) for column in columns]
    return [*fields, pa.field(NOTES, pa.string())] if columns else []


def stored_names(columns: Sequence[FieldColumn]) -> list[str]:
    """Return the names of the arrays that ``from_arrow`` needs."""
    return [*(column.name for column in columns), NOTES] if columns else []


def to_arrow(
    columns: Sequence[FieldColumn], table: FieldTable, lines: Callable[[], ParsedLines] | None
) -> list[pa.Array]:
    """Return an array for each of the ``arrow_fields``. The lines complete the fixed columns."""
    arrays = []
    noted = {}
    for column in columns:
        cells = table.columns[column.field]
        values, note_codes, notes = split_cells(cells.distinct, column.kind)
        codes = cells.codes
        irregular = np.flatnonzero(cells.irregular())
        if lines and column.field in FIXED_KINDS and len(irregular):
            main = lines().column(column.field).reduced(main_cell)
            codes = codes.astype(np.intp)
            codes[irregular] = len(values) + main.codes[irregular]
            values = np.append(values, split_cells(main.distinct, column.kind).values)
        arrays.append(taken(_typed_array(values, column.kind), codes))
        if notes != [NO_NOTE]:
            noted[column.field] = _limited(note_codes.take(cells.codes), notes)
    return [*arrays, _notes_array(table.row_count, noted)] if columns else []


def _typed_array(values: Objects, kind: Kind) -> pa.Array:
    is_null = identical_to(values, None)
    present = np.where(is_null, "" if kind == "text" else 0, values)
    if kind == "text":
        bounds, data, _ = strings_of(binary_array(list(map(str.encode, present))))
        return string_array(Strings(bounds, data, is_null)).view(pa.string())
    numbers = present.astype(np.int64 if kind == "integer" else np.float64)
    return number_array(numbers.view(np.int64), pa.int64(), is_null).view(_TYPES[kind])


def _limited(codes: Integers, notes: Sequence[Note]) -> tuple[Integers, list[Note]]:
    """Keep the most frequent notes, and make the cells with the others irregular."""
    frequencies = np.bincount(codes, minlength=len(notes))
    kept = np.argsort(-frequencies, kind="stable")[:_NOTES_MAX]
    new_codes = np.full(len(notes), len(kept))
    new_codes[kept] = np.arange(len(kept))
    return new_codes.take(codes), [*map(notes.__getitem__, kept.tolist()), IRREGULAR_NOTE]


def from_arrow(
    columns: Sequence[FieldColumn], stored: pa.Table, as_numbers: Collection[str] = ()
) -> FieldTable:
    """Return the cells of any of a file's columns. The fields ``as_numbers`` may use
    ``FieldTable.numbers``, which saves spelling each distinct number."""
    if not columns:
        return FieldTable(stored.num_rows, {})
    row_notes, texts = _dictionary(stored[NOTES])
    objects = [_decode_notes(text) if isinstance(text, str) else {} for text in texts]
    cells = {}
    numbers = {}
    for column in columns:
        note_codes, notes = _numbered([each.get(column.field, NO_NOTE) for each in objects])
        distinct: list[Cell]
        doubles = _doubles(stored[column.name]) if column.field in as_numbers else None
        if doubles is not None and not _has_long_decimals(doubles, notes, note_codes, row_notes):
            numbers[column.field] = doubles
            cells[column.field] = Cells(np.zeros(len(doubles), np.uint8), [None])
            if notes != [NO_NOTE]:
                note_codes = note_codes.take(row_notes)
                is_replaced = np.array(list(map(_replaces_number, notes)))
                doubles[is_replaced.take(note_codes)] = np.nan
                distinct = [None, *joined_cells([None] * len(notes), np.arange(len(notes)), notes)]
                cells[column.field] = Cells((note_codes + 1) * np.isnan(doubles), distinct)
            continue
        codes, values = _dictionary(stored[column.name])
        if column.kind == "text" and len(values) * len(notes) <= _COMBINED_CELLS_MAX:
            if len(notes) > 1:
                codes = codes + (note_codes * len(values)).take(row_notes)
            codes, distinct = _few_texts(codes, values, notes)
        elif column.kind == "text":
            codes, distinct = _noted_texts(codes, values, note_codes.take(row_notes), notes)
        elif notes == [NO_NOTE]:
            distinct = joined_cells(values, np.zeros(len(values), np.intp), notes)
        else:
            note_codes = note_codes.take(row_notes)
            groups, rows = group_rows(len(codes), [codes, note_codes])
            own_values = list(map(values.__getitem__, codes[rows].tolist()))
            distinct = joined_cells(own_values, note_codes[rows], notes)
            codes = groups
        cells[column.field] = Cells(codes.astype(np.min_scalar_type(len(distinct))), distinct)
    return FieldTable(stored.num_rows, cells, numbers)


def rows_with_integer(column: FieldColumn, stored: pa.Table, number: int) -> Booleans:
    """Return the rows whose cell in a column of integers may have a number among its texts. Unlike
    ``from_arrow``, this takes no time for each distinct value."""
    row_notes, texts = _dictionary(stored[NOTES])
    has_note = [isinstance(text, str) and column.field in _decode_notes(text) for text in texts]
    values = stored[column.name].combine_chunks()
    is_equal = numbers_of(values) == number
    if (is_null := nulls_of(values)) is not None:
        is_equal &= ~is_null
    is_possible: Booleans = is_equal | np.array(has_note).take(row_notes)
    return is_possible


def _few_texts(
    codes: Integers, texts: list[Value], notes: Sequence[Note]
) -> tuple[Integers, list[Cell]]:
    """Like ``_noted_texts``, given a code for each row's combination of a note and a text."""
    is_used = np.bincount(codes) > 0
    used = compress(product(notes, texts), is_used.tolist())
    return (is_used.cumsum() - 1).take(codes), list(starmap(_text_cell, used))


@lru_cache(maxsize=1024)  # All files have the same few levels and services.
def _text_cell(note: Note, text: Value) -> Cell:
    if note == NO_NOTE:
        return cast(Cell, text)
    return joined_cells([text], np.zeros(1, np.intp), [note])[0]


def _noted_texts(
    codes: Integers, texts: list[Value], note_codes: Integers, notes: Sequence[Note]
) -> tuple[Integers, list[Cell]]:
    """Return the cells of a text column. A text without a note is its own cell, so only the other
    rows need work."""
    noted = np.flatnonzero(np.array([note != NO_NOTE for note in notes]).take(note_codes))
    groups, examples = group_rows(len(noted), [codes[noted], note_codes[noted]])
    own_texts = list(map(texts.__getitem__, codes[noted[examples]].tolist()))
    joined = joined_cells(own_texts, note_codes[noted[examples]], notes)
    codes[noted] = len(texts) + groups
    is_used = np.bincount(codes, minlength=len(texts) + len(joined)) > 0
    distinct = list(compress(chain(cast(list[Cell], texts), joined), is_used.tolist()))
    return (np.cumsum(is_used) - 1).take(codes), distinct


def converted(
    old: Sequence[FieldColumn],
    stored: pa.Table,
    new: Sequence[FieldColumn],
    extract: Callable[[Sequence[str]], FieldTable],
) -> list[pa.Array]:
    """Return the arrays of a row group for other columns. ``extract`` is called only for the fields
    that had no column of the same type."""
    if list(old) == list(new):
        return [stored[field.name].cast(field.type).combine_chunks() for field in arrow_fields(new)]
    kinds = {column.field: column.kind for column in new}
    kept = [column for column in old if kinds.get(column.field) == column.kind]
    cells = dict(from_arrow(kept, stored).columns)
    row_count = stored.num_rows
    if missing := [field for field in kinds if field not in cells]:
        added = extract(missing)
        row_count = added.row_count
        cells |= added.columns
    arrays = to_arrow(new, FieldTable(row_count, cells), None)
    for index, column in enumerate(new):
        if column.field in FIXED_KINDS and column in old:  # Its irregular cells have values too.
            arrays[index] = stored[column.name].cast(_TYPES[column.kind]).combine_chunks()
    return arrays


def _has_long_decimals(
    doubles: Floats, notes: Sequence[Note], note_codes: Integers, row_notes: Integers
) -> bool:
    """True if a cell may have more digits than the shortest spelling of its double."""
    if all(note.decimals is None for note in notes):
        return False
    digits = [np.inf if note.decimals is None else _EXACT_DIGITS - note.decimals for note in notes]
    limits = np.power(10.0, digits).take(note_codes).take(row_notes)
    return bool((np.abs(doubles) >= limits).any())


def _replaces_number(note: Note) -> bool:
    return (note.irregular and not note.suffix) or note.text is not None


def _numbered(notes: Sequence[Note]) -> tuple[Integers, list[Note]]:
    codes: dict[Note, int] = {}
    return np.array([codes.setdefault(note, len(codes)) for note in notes]), list(codes)


def _notes_array(row_count: int, noted: Mapping[str, tuple[Integers, list[Note]]]) -> pa.Array:
    groups, rows = group_rows(row_count, [codes for codes, _ in noted.values()])
    objects: list[dict[str, Note]] = [{} for _ in rows]
    for field, (codes, notes) in noted.items():
        for members, code in zip(objects, codes[rows].tolist(), strict=True):
            if notes[code] != NO_NOTE:
                members[field] = notes[code]
    texts = [msgspec.json.encode(members) if members else None for members in objects]
    return taken(binary_array(texts).view(pa.string()), groups)


def _dictionary(chunks: pa.ChunkedArray) -> tuple[Integers, list[Value]]:
    """Return a code for each row, and the value of each code. Arrow's own functions for this would
    import modules that delay a worker's first search by 0.1 s or more."""
    if chunks.type == pa.string() or pa.types.is_dictionary(chunks.type):
        return _text_dictionary(chunks)
    codes = np.zeros(len(chunks), np.int32)
    start = 0
    known: dict[Value, int] = defaultdict(count(1).__next__, {None: 0})
    for chunk in chunks.chunks:
        if chunk.null_count < len(chunk):
            rows = _valid_rows(chunk)
            indexes, values = _chunk_dictionary(chunk, rows)
            own = integers_of(map(known.__getitem__, values), len(values))
            codes[start : start + len(chunk)][rows] = own.take(indexes)
        start += len(chunk)
    return codes, list(known)


def _text_dictionary(chunks: pa.ChunkedArray) -> tuple[Integers, list[Value]]:
    """Like ``_dictionary``, but a text that several row groups have is decoded only once."""
    encoded = [
        chunk.dictionary_encode() if chunk.type == pa.string() else chunk for chunk in chunks.chunks
    ]
    codes: Integers = np.zeros(len(chunks), np.int32)
    if chunks.null_count == len(chunks):
        return codes, [None]
    if len(encoded) == 1:  # Arrow has already united the dictionaries of the row groups.
        [chunk] = encoded
        codes = numbers_of(chunk.indices) + 1
        if (is_null := nulls_of(chunk)) is not None:
            codes *= ~is_null
        return codes, [None, *map(bytes.decode, listed(chunk.dictionary, b""))]
    united = pa.concat_arrays([chunk.dictionary for chunk in encoded]).dictionary_encode()
    own_codes = numbers_of(united.indices) + 1
    start = 0
    for chunk in encoded:
        if chunk.null_count < len(chunk):
            rows = _valid_rows(chunk)
            codes[start : start + len(chunk)][rows] = own_codes.take(
                numbers_of(chunk.indices)[rows]
            )
        own_codes = own_codes[len(chunk.dictionary) :]
        start += len(chunk)
    return codes, [None, *map(bytes.decode, listed(united.dictionary, b""))]


def _doubles(chunks: pa.ChunkedArray) -> Floats | None:
    """Return a column with NaN for null, or None if doubles may not hold its values exactly."""
    if chunks.type not in (pa.int64(), pa.float64()):
        return None
    kind = np.int64 if chunks.type == pa.int64() else np.float64
    doubles = np.full(len(chunks), np.nan)
    start = 0
    for chunk in chunks.chunks:
        if chunk.null_count < len(chunk):
            rows = _valid_rows(chunk)
            numbers = np.frombuffer(chunk.buffers()[1], kind, chunk.offset + len(chunk))
            doubles[start : start + len(chunk)][rows] = numbers[chunk.offset :][rows]
        start += len(chunk)
    return None if (np.abs(doubles) >= 2**53).any() else doubles


def _valid_rows(array: pa.Array) -> Integers | slice:
    if not array.null_count:
        return slice(None)
    bits = np.unpackbits(np.frombuffer(array.buffers()[0], np.uint8), bitorder="little")
    return np.flatnonzero(bits[array.offset : array.offset + len(array)].view(bool))


def _chunk_dictionary(array: pa.Array, rows: Integers | slice) -> tuple[Integers, list[Value]]:
    data = array.buffers()[1]
    numbers = np.frombuffer(data, f"i{array.type.byte_width}", array.offset + len(array))
    numbers = numbers[array.offset :][rows]
    groups, examples = group_rows(len(numbers), [numbers])
    return groups, numbers[examples].view(float if array.type == pa.float64() else int).tolist()
