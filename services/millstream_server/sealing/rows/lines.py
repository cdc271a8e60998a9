"""Converts rows to the Python objects that the line parser and the search index take."""

from io import BytesIO
from itertools import pairwise

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.extraction import Lines
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.buffers import headers_of, strings_of
from millstream_server.sealing.rows.schema import Rows


def lines_of(rows: Rows) -> Lines:
    """Return the values and headers of rows, as a search decodes them from batches."""
    values, items = _listed(rows[schema.VALUE]), rows[schema.HEADERS].values
    if not len(items):
        return Lines(values, None)
    raw_names = _listed(items.field(0))
    names = {raw: (raw or b"").decode("utf-8", "replace") for raw in set(raw_names)}
    pairs = tuple(zip(map(names.__getitem__, raw_names), _listed(items.field(1)), strict=True))
    bounds = headers_of(rows[schema.HEADERS]).bounds.tolist()
    return Lines(values, [pairs[start:end] for start, end in pairwise(bounds)])


def texts_beside_values(rows: Rows) -> list[bytes | None]:
    """Return the distinct keys, header names and header values."""
    columns = (rows[schema.KEY], *rows[schema.HEADERS].values.flatten())
    return [text for column in columns for text in _listed(column.unique())]


def _listed(column: pa.Array) -> list[bytes | None]:
    """Like ``to_pylist``, which is several times slower in older versions of pyarrow."""
    bounds, data, is_null = strings_of(column)
    read = BytesIO(data[bounds[0] : bounds[-1]]).read
    items: list[bytes | None] = list(map(read, np.diff(bounds).tolist()))
    for index in () if is_null is None else np.flatnonzero(is_null).tolist():
        items[index] = None
    return items
