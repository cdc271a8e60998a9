"""The columns that store the headers of a row group. No I/O.

The lines of one source share a *set* of headers, apart from the nanoseconds in the reserved header.
Three lines from two sources are stored like this::

    headers                 nanos    _header_set   _header_sets            _header_nanos
    app=a __stream__=1,0,0  250000   0             app=a __stream__=1,0,0  null
    app=a __stream__=1,0,0  17       0             file=b.log              null
    file=b.log              123000   1             null                    0

Row *n* of ``_header_sets`` has set *n*. Brokers read only the sets and their numbers, and
``headers`` serves other Parquet readers. If most rows have headers of their own, such as trace ids,
the sets would store these twice, so they are left out. ``_header_nanos`` is null where the column
``nanos`` has the number already. No field column can have a name that begins with an underscore.

Format 1 has none of these three columns, and its ``headers`` include the nanoseconds.
"""

from collections.abc import Set

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import (
    Numbers,
    header_array,
    headers_of,
    nulls_of,
    number_array,
    numbers_of,
    taken,
)
from millstream_server.logs.columns.header_sets import (
    HEADERS_TYPE,
    DistinctHeaders,
    HeaderSets,
    item_indexes,
)
from millstream_server.sealing.parquet.text_columns import joined_bytes, text_and_bytes
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.schema import Rows

HEADERS_BYTES = "headers_bytes"
_SET_NUMBER = "_header_set"
_SETS = "_header_sets"
_NANOS = "_header_nanos"
TEXT_TYPE = schema.headers_type(pa.string())
#: The columns that format 2 adds.
SET_FIELDS = (
    pa.field(_SET_NUMBER, pa.int32()),
    pa.field(_SETS, HEADERS_TYPE),
    pa.field(_NANOS, pa.int32()),
)
# The sets are stored if each has at least this many rows, on average.
_ROWS_PER_SET_MIN = 8


def to_stored_headers(headers: HeaderSets, nanos: Numbers) -> tuple[Rows, set[str]]:
    """Return the stored columns, and the names of those that are used. ``headers`` has no unused
    set, and ``nanos`` is the column of that name."""
    row_count = len(headers.codes)
    sets = headers.distinct.array
    text, other = text_and_bytes(sets, TEXT_TYPE)
    used = _used_of(text, other)
    stored = {field.name: pa.nulls(row_count, field.type) for field in SET_FIELDS}
    stored[schema.HEADERS] = _dictionary_lists(text, headers.codes)
    stored[HEADERS_BYTES] = taken(other, headers.codes)
    if used and _ROWS_PER_SET_MIN * len(sets) <= row_count:
        stored[_SET_NUMBER] = number_array(headers.codes, pa.int32())
        stored[_SETS] = pa.concat_arrays([sets, pa.nulls(row_count - len(sets), HEADERS_TYPE)])
        used.add(_SETS)
    if headers.nanos.any():
        stored[_NANOS] = number_array(headers.nanos, pa.int32(), headers.nanos == nanos)
        used.add(_NANOS)
    return stored, used


def stored_header_names(used: Set[str]) -> set[str]:
    """Return the stored columns that hold the headers of one row group."""
    names = {_SET_NUMBER, _SETS} if _SETS in used else {schema.HEADERS} | ({HEADERS_BYTES} & used)
    return names | {_NANOS, schema.NANOS} if _NANOS in used else names


def header_sets_from(stored: Rows) -> HeaderSets:
    """Return the headers of one row group, given its ``stored_header_names``."""
    if _SETS in stored:
        codes = numbers_of(stored[_SET_NUMBER])
        items = headers_of(stored[_SETS])  # The rows after the last set have no items.
        sets = header_array(items._replace(bounds=items.bounds[: codes.max() + 2]), HEADERS_TYPE)
        headers = HeaderSets(codes, np.zeros(len(codes), np.int32), DistinctHeaders(sets))
    else:
        headers = HeaderSets.from_arrow(_lists_from(stored))
    if _NANOS not in stored:
        return headers
    if stored[_NANOS].null_count == len(headers.codes):
        return headers._replace(nanos=numbers_of(stored[schema.NANOS]))
    nanos = numbers_of(stored[_NANOS])
    is_null = nulls_of(stored[_NANOS])
    if is_null is not None:
        nanos = np.where(is_null, numbers_of(stored[schema.NANOS]), nanos)
    return headers._replace(nanos=nanos)


def header_lists_from(stored: Rows) -> pa.Array:
    """Like ``header_sets_from``, but return the exact headers of every row."""
    if _SETS in stored or _NANOS in stored:
        return header_sets_from(stored).to_arrow()
    return _lists_from(stored)


def _lists_from(stored: Rows) -> pa.Array:
    return joined_bytes(stored[schema.HEADERS], stored.get(HEADERS_BYTES), HEADERS_TYPE)


def _used_of(text: pa.Array, other: pa.Array) -> set[str]:
    is_used = {schema.HEADERS: len(text.values) > 0, HEADERS_BYTES: other.null_count < len(other)}
    return {name for name in is_used if is_used[name]}


def _dictionary_lists(sets: pa.Array, codes: Numbers) -> pa.Array:
    """Return the set of each row, with dictionary codes in place of its names and values. pyarrow
    writes these codes without looking at the strings."""
    if not len(sets.values):
        return taken(sets, codes)
    bounds, items = item_indexes(sets, codes)
    fields = [taken(texts.dictionary_encode(), items) for texts in sets.values.flatten()]
    pairs = pa.StructArray.from_arrays(fields, [field.name for field in TEXT_TYPE.value_type])
    is_valid = taken(sets.is_valid(), codes).buffers()[1]
    buffers = [is_valid, pa.py_buffer(bounds.astype(np.int32))]
    kind = pa.list_(TEXT_TYPE.value_field.with_type(pairs.type))
    return pa.Array.from_buffers(kind, len(codes), buffers, children=[pairs])
