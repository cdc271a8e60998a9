"""Converts rows to the Python objects that the line parser and the search index take."""

import struct
from functools import cache
from io import BytesIO

import numpy as np
import pyarrow as pa

from millstream_server.logs.line.streams import Headers
from millstream_server.sealing.columns.extraction import RawLines
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.buffers import headers_of, numbers_of, strings_of
from millstream_server.sealing.rows.schema import Rows

# The dictionary indexes of a header's name and value.
_CODES = struct.Struct("ii")


def lines_of(rows: Rows) -> RawLines:
    """Return the values and headers of rows, as a search decodes them from batches."""
    return RawLines(_listed(rows[schema.VALUE]), header_lists(rows))


def header_lists(rows: Rows) -> list[Headers] | None:
    """Return the headers of each row, or None if no row has any."""
    items = rows[schema.HEADERS].values
    if not len(items):
        return None
    names, contents = (each.dictionary_encode(null_encoding="encode") for each in items.flatten())
    texts = [(raw or b"").decode("utf-8", "replace") for raw in _listed(names.dictionary)]
    distinct = _listed(contents.dictionary)

    @cache  # The lines of one source usually have the same headers.
    def headers_for(codes: bytes) -> Headers:
        return tuple([(texts[name], distinct[value]) for name, value in _CODES.iter_unpack(codes)])

    bounds = headers_of(rows[schema.HEADERS]).bounds
    codes = np.column_stack([numbers_of(names.indices), numbers_of(contents.indices)])
    read = BytesIO(codes[bounds[0] :].tobytes()).read
    row_codes = map(read, (_CODES.size * np.diff(bounds)).tolist())
    return list(map(headers_for, row_codes))


def texts_beside_values(rows: Rows) -> list[bytes | None]:
    """Return the distinct keys, header names and header values."""
    columns = (rows[schema.KEY], *rows[schema.HEADERS].values.flatten())
    return [text for column in columns for text in _listed(column.unique())]


def _listed(column: pa.Array) -> list[bytes | None]:
    """Like ``to_pylist``, which is several times slower in older versions of pyarrow."""
    bounds, data, is_null = strings_of(column)
    read = BytesIO(data[bounds[0] : bounds[-1]]).read
    items: list[bytes | None] = list(map(read, np.diff(bounds).tolist()))
    if is_null is not None:
        for index in np.flatnonzero(is_null).tolist():
            items[index] = None
    return items
