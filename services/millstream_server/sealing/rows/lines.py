"""Converts rows to the forms that the bulk parser and the search index take."""

from millstream_server.logs.columns.buffers import listed
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.raw_lines import RawLines
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.schema import Rows


def lines_of(rows: Rows) -> RawLines:
    """Return the values and headers of rows."""
    return RawLines(rows[schema.VALUE], HeaderSets.from_arrow(rows[schema.HEADERS]))


def indexed_texts(rows: Rows) -> list[bytes]:
    """Return the values, and the distinct keys, header names and header values."""
    columns = (rows[schema.KEY], *rows[schema.HEADERS].values.flatten())
    arrays = [rows[schema.VALUE], *(column.unique() for column in columns)]
    return [text for array in arrays for text in listed(array, b"")]
