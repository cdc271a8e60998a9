"""Stores bytes as the text that SQL users expect, and what is not UTF-8 in a second column."""

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import flags_of, headers_of, number_array, taken
from millstream_server.logs.columns.cells import Booleans


def text_and_bytes(column: pa.Array, text_type: pa.DataType) -> tuple[pa.Array, pa.Array]:
    """Divide a column into the rows that are valid UTF-8 and the others."""
    text = column.view(text_type)
    try:
        text.validate(full=True)
    except pa.ArrowInvalid:
        is_binary = _is_binary(column)
        indexes = np.arange(len(column))
        text = column.take(number_array(indexes, pa.int64(), is_binary)).view(text_type)
        return text, column.take(number_array(indexes, pa.int64(), ~is_binary))
    return text, pa.nulls(len(column), column.type)


def joined_bytes(text: pa.Array, other: pa.Array | None, bytes_type: pa.DataType) -> pa.Array:
    """Reverse ``text_and_bytes``. ``other`` is None if all rows are text. It wins where both have a
    row."""
    column = text.view(bytes_type)
    if other is None:
        return column
    indexes = np.arange(len(column)) + len(column) * flags_of(other.is_valid())
    return taken(pa.concat_arrays([column, other]), indexes)


def _is_binary(column: pa.Array) -> Booleans:
    if pa.types.is_list(column.type):
        items = _is_binary(column.values.field(0)) | _is_binary(column.values.field(1))
        has_any: Booleans = np.diff(np.append(0, items.cumsum())[headers_of(column).bounds]) > 0
        return has_any
    return np.array([not _is_text(item or b"") for item in column.to_pylist()], np.bool_)


def _is_text(item: bytes) -> bool:
    try:
        item.decode()
    except UnicodeDecodeError:
        return False
    return True
