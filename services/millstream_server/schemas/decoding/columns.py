"""Decodes the keys and values of many records.

A small batch can stand for gigabytes of text. ``decode_columns`` therefore stops at a size that a
worker can hold, and its caller continues ``in_pieces``, so that no record becomes unreadable merely
because its block is large.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import repeat
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from millstream.record.schema_ids import (
    KEY_SCHEMA_HEADER,
    PREFIX_BYTES,
    VALUE_SCHEMA_HEADER,
    SchemaKey,
)
from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import Integers
from millstream_server.schemas.decoding import SchemaUse
from millstream_server.schemas.decoding.limits import TextBudget
from millstream_server.schemas.decoding.records import BINARY_KEY_BYTES, Decoders, decode_part
from millstream_server.schemas.decoding.resolving import Resolver

#: A column has at most this much text before its last value.
COLUMN_BYTES_MAX = 32 << 20
# So many values share a reserve. It is smaller than a column, or hostile values would be divided
# until each had a reserve of its own.
_RESERVE_VALUES = 256
_RESERVE_BYTES = 16 << 20


class TooMuchTextError(Exception):
    """Some rows must be decoded in pieces."""

    def __init__(self, row_count: int) -> None:
        super().__init__(f"the first {row_count} rows fill a column")
        self.row_count = row_count


class WrittenColumns(NamedTuple):
    """Keys and values without the fields that a resolver has added to their text."""

    keys: pa.Array
    values: pa.Array


class DecodedColumns(NamedTuple):
    """Some rows, of which at least one may name a schema."""

    #: Binary arrays with the text where decoding worked, and otherwise the original bytes.
    keys: pa.Array
    values: pa.Array
    #: The rows whose value was decoded.
    is_event: Booleans
    has_decoded_key: Booleans
    #: The rows with a key or value that names a schema, but was not decoded.
    is_unreadable: Booleans
    #: The number of keys and values for each id or GUID that is not registered. It is zero for an
    #: id that only binary keys or log lines after stray zeros have.
    unknown: Counter[SchemaKey]
    #: The schemas that have decoded rows.
    used: set[SchemaUse]
    #: None if no row has gained a field.
    written: WrittenColumns | None


def decode_columns(
    keys: pa.Array,
    values: pa.Array,
    headers: HeaderSets,
    schemas: Decoders,
    resolver: Resolver | None = None,
) -> DecodedColumns | None:
    """Decode binary arrays. Return None, without touching single rows, if no row begins with a
    zero byte or has a schema's header. Raises TooMuchTextError, and what ``schemas`` raises."""
    is_unreadable = np.zeros(len(values), bool)
    unknown: Counter[SchemaKey] = Counter()
    used: set[SchemaUse] = set()

    def decoded(
        column: pa.Array, header_name: str, is_alone: Booleans
    ) -> tuple[pa.Array, pa.Array, Booleans]:
        """Return the lines, the lines as they were written, and the decoded rows."""
        is_decoded = np.zeros(len(column), bool)
        has_header = headers.having(header_name)
        rows = np.flatnonzero(has_header | _has_prefix(column)).tolist()
        if not rows:
            return column, column, is_decoded
        items = buffers.listed(column, None)
        budget = TextBudget()
        decoded_rows: defaultdict[int, list[int]] = defaultdict(list)
        written_texts: dict[int, bytes] = {}
        own_headers = map(headers.at, rows) if has_header.any() else repeat(())
        parts = zip(rows, own_headers, is_alone[rows].tolist(), strict=False)
        for number, (row, own, alone) in enumerate(parts):
            if budget.used_bytes > COLUMN_BYTES_MAX:
                raise TooMuchTextError(row)
            if not number % _RESERVE_VALUES:
                budget.set_reserve(_RESERVE_BYTES)
            text, schema_id, problem, key, written = decode_part(
                items[row], own, header_name, schemas, budget, alone, resolver
            )
            if text is not None:
                items[row] = text
                decoded_rows[schema_id].append(row)
                if written is not None:
                    written_texts[row] = written
                continue
            if problem:
                is_unreadable[row] = True
            if key is not None:
                unknown[key] += bool(problem)
        for schema_id, own_rows in decoded_rows.items():
            used.add((schema_id, header_name == KEY_SCHEMA_HEADER))
            is_decoded[own_rows] = True
        resolved = buffers.binary_array(items) if decoded_rows else column
        for row, written in written_texts.items():
            items[row] = written
        return resolved, buffers.binary_array(items) if written_texts else resolved, is_decoded

    lines, written_lines, is_event = decoded(
        values, VALUE_SCHEMA_HEADER, np.zeros(len(values), bool)
    )
    key_lines, written_keys, has_decoded_key = decoded(
        keys, KEY_SCHEMA_HEADER, ~(is_event | is_unreadable)
    )
    if key_lines is keys and lines is values and not unknown and not is_unreadable.any():
        return None
    is_as_written = written_keys is key_lines and written_lines is lines
    written = None if is_as_written else WrittenColumns(written_keys, written_lines)
    return DecodedColumns(
        key_lines, lines, is_event, has_decoded_key, is_unreadable, unknown, used, written
    )


def joined_written(
    parts: Sequence[tuple[pa.Array, pa.Array, WrittenColumns | None]],
) -> WrittenColumns | None:
    """Concatenate the written form of several sets of rows, each after its keys and values."""
    if all(written is None for _, _, written in parts):
        return None
    columns = (written or (keys, values) for keys, values, written in parts)
    return WrittenColumns(*map(pa.concat_arrays, zip(*columns, strict=True)))


def in_pieces[Decoded](
    rows: range, decode: Callable[[slice], Decoded], *, backwards: bool = False
) -> Iterator[tuple[range, Decoded]]:
    """Yield consecutive pieces of some rows with their results. A piece is divided further if
    ``decode`` raises TooMuchTextError."""
    try:
        decoded = decode(slice(rows.start, rows.stop))
    except TooMuchTextError as error:
        size = max(1, error.row_count // 2)
    else:
        yield rows, decoded
        return
    for start in range(0, len(rows), size)[:: -1 if backwards else 1]:
        yield from in_pieces(rows[start : start + size], decode, backwards=backwards)


def prefix_ids(codes: NDArray[np.uint8], begins: Integers, sizes: Integers) -> Integers:
    """Return the id in the prefix of each key or value at some positions, or 0 without a prefix."""
    ids = np.zeros(len(begins), np.int64)
    rows = np.flatnonzero(sizes >= PREFIX_BYTES)
    rows = rows[codes.take(begins[rows], mode="clip") == 0]
    digits = codes.take(begins[rows, np.newaxis] + np.arange(1, PREFIX_BYTES), mode="clip")
    ids[rows] = digits.view(">u4").ravel()
    return ids


def binary_key_ids(ids: Integers, sizes: Integers) -> Integers:
    """Keep the ``prefix_ids`` of keys that may also be numbers or UUIDs, and zero the others."""
    return np.where(np.isin(sizes, BINARY_KEY_BYTES), ids, 0)


def _has_prefix(column: pa.Array) -> Booleans:
    bounds, data, _ = buffers.strings_of(column)
    is_long: Booleans = bounds[1:] - bounds[:-1] >= PREFIX_BYTES
    if len(data):
        is_long &= np.frombuffer(data, np.uint8).take(bounds[:-1], mode="clip") == 0
    return is_long
