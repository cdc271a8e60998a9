"""Converts rows to the forms that the bulk parser and the search index take."""

from millstream_server.logs.columns.buffers import listed
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RecordRows


def lines_of(records: RecordRows) -> RawLines:
    """Return the values and headers of records."""
    return RawLines(records.columns[schema.VALUE], records.headers)


def indexed_texts(records: RecordRows) -> list[bytes]:
    """Return the values, and the distinct keys, header names and header values. The nanoseconds of
    the reserved header are left out, because no query matches that header."""
    texts = listed(records.columns[schema.VALUE], b"")
    for column in (records.columns[schema.KEY], *records.headers.distinct.array.values.flatten()):
        texts += listed(column.unique(), b"")
    return texts
