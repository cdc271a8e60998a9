"""The record columns of the Parquet file. No I/O.

The main columns have the types that SQL users expect. What does not fit those types is in columns
that are null in almost all rows::

    key, value, headers     UTF-8 text. Other bytes are in key_bytes, value_bytes or headers_bytes.
                            A key or value with a schema has its decoded text, and also its bytes.
    timestamp               limited to the years 1 to 9999, because SQL engines fail on other times
    create_time, sort_time  milliseconds, if they differ from the stored timestamp

``header_columns`` describes how headers are stored.
"""

from collections.abc import Iterable, Sequence, Set

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import (
    Numbers,
    flags_of,
    nulls_of,
    number_array,
    numbers_of,
    strings_of,
)
from millstream_server.sealing.parquet import header_columns
from millstream_server.sealing.parquet.text_columns import joined_bytes, text_and_bytes
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RecordRows
from millstream_server.sealing.rows.lines import Lines, unpacked_rows
from millstream_server.sealing.rows.schema import Rows
from millstream_server.storage.sealed.manifest import RowGroup

_TIME = pa.timestamp("ms", "UTC")
_TIME_MS_MIN = -62_135_596_800_000
_TIME_MS_MAX = 253_402_300_799_999
_AS_BYTES = {name: f"{name}_bytes" for name in (schema.KEY, schema.VALUE)}
_LINES = {schema.KEY_LINE: schema.KEY, schema.LINE: schema.VALUE}
_EXACT_TIMES = (schema.CREATE_TIME, schema.SORT_TIME)

#: The record columns of every format.
STORED = pa.schema(
    [
        pa.field(schema.OFFSET, pa.int64(), nullable=False),
        pa.field(schema.TIMESTAMP, _TIME, nullable=False),
        pa.field(schema.KEY, pa.string()),
        pa.field(schema.VALUE, pa.string()),
        pa.field(schema.HEADERS, header_columns.TEXT_TYPE),
        pa.field(schema.NANOS, pa.int32(), nullable=False),
        pa.field(schema.LENGTH, pa.int32(), nullable=False),
        pa.field(schema.APPEND_TIME, _TIME, nullable=False),
        pa.field(schema.LOG_APPEND_TIME, pa.bool_(), nullable=False),
        pa.field(schema.LEADER_EPOCH, pa.int64(), nullable=False),
        pa.field(schema.STARTS_BATCH, pa.bool_(), nullable=False),
        *(pa.field(name, pa.int64()) for name in _EXACT_TIMES),
        *(schema.RECORDS.field(name).with_name(other) for name, other in _AS_BYTES.items()),
        schema.RECORDS.field(schema.HEADERS).with_name(header_columns.HEADERS_BYTES),
    ]
)
#: Each of the columns before the values has one chunk, so this is also the number of their chunk.
VALUE_LEAF = STORED.names.index(schema.VALUE)
#: The columns with the keys and values that are not UTF-8, or were decoded.
KEY_BYTES = _AS_BYTES[schema.KEY]
VALUE_BYTES = _AS_BYTES[schema.VALUE]


def file_schema(fields: Iterable[pa.Field]) -> pa.Schema:
    """Return the schema of a file with these field columns."""
    return pa.schema([*STORED, *fields, *header_columns.SET_FIELDS])


def to_stored(records: RecordRows, lines: Lines, derived: Rows) -> tuple[Rows, frozenset[str]]:
    """Return the stored columns of a row group, and its ``RowGroup.used_columns``. ``derived`` has
    the nanoseconds and the field columns."""
    rows = records.columns
    stored = rows | derived
    time_ms = numbers_of(rows[schema.TIMESTAMP]).clip(_TIME_MS_MIN, _TIME_MS_MAX)
    stored[schema.TIMESTAMP] = number_array(time_ms, _TIME)
    stored[schema.APPEND_TIME] = rows[schema.APPEND_TIME].view(_TIME)
    stored[schema.LENGTH] = value_lengths(lines.values)
    for name in _EXACT_TIMES:
        exact_ms = numbers_of(rows[name])
        stored[name] = number_array(exact_ms, pa.int64(), exact_ms == time_ms)
    for name, shown, decoded in (
        (schema.KEY, lines.keys, lines.note.decoded_keys),
        (schema.VALUE, lines.values, lines.note.decoded_values),
    ):
        stored[name], other = text_and_bytes(shown, STORED.field(name).type)
        if (is_decoded := unpacked_rows(decoded, len(shown))) is not None:
            is_absent = ~(is_decoded | flags_of(other.is_valid()))
            other = rows[name].take(number_array(np.arange(len(shown)), pa.int64(), is_absent))
        stored[_AS_BYTES[name]] = other
    optional = (*_EXACT_TIMES, *_AS_BYTES, *_AS_BYTES.values())
    used = {name for name in optional if stored[name].null_count < len(time_ms)}
    nanos = numbers_of(derived[schema.NANOS])
    headers, used_headers = header_columns.to_stored_headers(records.headers, nanos)
    return stored | headers, frozenset(used | used_headers)


def decoded_columns(stored: Rows, used: Set[str]) -> frozenset[str]:
    """Return ``RowGroup.decoded_columns`` for the result of ``to_stored``."""
    return frozenset(
        other
        for name, other in _AS_BYTES.items()
        if other in used
        and not (flags_of(stored[other].is_valid()) & flags_of(stored[name].is_null())).any()
    )


def value_lengths(values: pa.Array) -> pa.Array:
    """Return the column ``length`` for some lines."""
    return number_array(np.diff(strings_of(values).bounds), pa.int32())


def stored_names(names: Iterable[str], groups: Sequence[RowGroup]) -> set[str]:
    """Return the stored columns that ``from_stored`` needs for some columns of row groups."""
    used = {name for group in groups for name in group.used_columns}
    needed: set[str] = set()
    for name in names:
        if name == schema.HEADERS:
            needed |= header_columns.stored_header_names(used)
        elif name in _AS_BYTES:
            needed |= {name} | ({_AS_BYTES[name]} & used)
        elif name in _LINES:
            other = _AS_BYTES[_LINES[name]]
            needed.add(_LINES[name])
            if any(other in group.used_columns - group.decoded_columns for group in groups):
                needed.add(other)
        elif name in _EXACT_TIMES:
            needed |= {schema.TIMESTAMP} | ({name} & used)
        elif name == schema.TIMESTAMP and schema.CREATE_TIME in used:
            needed |= {name, schema.CREATE_TIME, schema.APPEND_TIME, schema.LOG_APPEND_TIME}
        else:
            needed.add(name)
    return needed


def from_stored(name: str, stored: Rows) -> pa.Array:
    """Return one column as it was passed to ``to_stored``. For the headers, ``stored`` must have a
    single row group."""
    if name == schema.HEADERS:
        return header_columns.header_lists_from(stored)
    if name in _AS_BYTES:
        return joined_bytes(stored[name], stored.get(_AS_BYTES[name]), pa.binary())
    if name in _LINES:
        text = stored[_LINES[name]].view(pa.binary())
        other = stored.get(_AS_BYTES[_LINES[name]])
        return text if other is None else joined_bytes(other, text, pa.binary())
    if name in _EXACT_TIMES:
        return number_array(_exact_ms(name, stored), pa.int64())
    if name == schema.TIMESTAMP and schema.CREATE_TIME in stored:
        by_append = flags_of(stored[schema.LOG_APPEND_TIME])
        append_ms = numbers_of(stored[schema.APPEND_TIME])
        time_ms = np.where(by_append, append_ms, _exact_ms(schema.CREATE_TIME, stored))
        return number_array(time_ms, pa.int64())
    if name in (schema.TIMESTAMP, schema.APPEND_TIME):
        return stored[name].view(pa.int64())
    return stored[name]


def _exact_ms(name: str, stored: Rows) -> Numbers:
    time_ms = numbers_of(stored[schema.TIMESTAMP])
    if name not in stored:
        return time_ms
    exact_ms = numbers_of(stored[name])
    is_null = nulls_of(stored[name])
    return exact_ms if is_null is None else np.where(is_null, time_ms, exact_ms)
