"""Writes the rows of a rewrite: forms row groups, and derives their columns and their index.

Deriving the field columns, the summaries and the bitmap means parsing the lines, so a merge reuses
them where it can. A full row group with the same columns is copied as bytes. If the new file has
one more column, only that field is extracted, and the bitmap is still reused.
"""

from collections.abc import Callable, Sequence
from functools import cache
from typing import NamedTuple

import pyarrow as pa

from millstream_server.logs.columns.buffers import number_array, numbers_of
from millstream_server.logs.columns.parsing.parsed_lines import ParsedLines
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.line.version import PARSER_VERSION
from millstream_server.sealing.columns.arrow import (
    arrow_fields,
    converted,
    from_arrow,
    stored_names,
    to_arrow,
)
from millstream_server.sealing.columns.choice import choose_columns
from millstream_server.sealing.columns.nanos import line_nanos, with_pushed_nanos
from millstream_server.sealing.columns.schema import FieldColumn
from millstream_server.sealing.columns.streams.summaries import summarize_streams
from millstream_server.sealing.columns.summaries import summarize_counts, summarize_values
from millstream_server.sealing.format.manifest import UndecodableBatch
from millstream_server.sealing.index.bitmaps import build_bitmap
from millstream_server.sealing.index.layout import Bitmap
from millstream_server.sealing.parquet.derived import Summaries, footer_metadata, index_file
from millstream_server.sealing.parquet.layout import STORED
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.parquet.writer import SealedFileWriter
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RowGrouper, is_full
from millstream_server.sealing.rows.lines import indexed_texts, lines_of
from millstream_server.sealing.rows.schema import Rows
from millstream_server.sealing.worker.files.job_files import TargetFile


class ReusableParts(NamedTuple):
    """What an earlier rewrite derived from a row group. A part that is None is derived again."""

    # The field columns that the rows include, along with their nanoseconds.
    columns: Sequence[FieldColumn] | None = None
    bitmap: Bitmap | None = None
    summaries: Summaries | None = None


class RowOutput:
    """Receives rows in offset order, and writes the Parquet file and the search index."""

    def __init__(
        self,
        parquet: TargetFile,
        index: TargetFile,
        columns: Sequence[FieldColumn] | None,
        group_bytes: int,
    ) -> None:
        """If ``columns`` is None, the first row group determines the field columns."""
        self._parquet = parquet
        self._index = index
        self._columns = columns
        self._group_bytes = group_bytes
        self._grouper = RowGrouper(group_bytes)
        self._writer: SealedFileWriter | None = None
        self._bitmaps: list[Bitmap] = []
        self._summaries: list[Summaries] = []

    def add(self, rows: Rows) -> None:
        """Add any number of rows."""
        for group in self._grouper.add({name: rows[name] for name in schema.RECORDS.names}):
            self._write(group, ReusableParts())

    def add_group(self, source: SealedFile, number: int, reusable: ReusableParts) -> None:
        """Add a full row group. It stays as it is, unless that would leave a small one before."""
        pending_bytes = self._grouper.pending_bytes
        if pending_bytes and not is_full(pending_bytes, self._group_bytes):
            self.add(source.read(number, schema.RECORDS.names))
            return
        self._flush()
        columns, bitmap, summaries = reusable
        has_same_columns = columns is not None and columns == self._columns
        if bitmap and summaries and has_same_columns and self._open().can_copy(source):
            self._bitmaps.append(bitmap)
            self._summaries.append(summaries)
            self._open().copy(source, number)
        else:
            derived = [] if columns is None else [schema.NANOS, *stored_names(columns)]
            self._write(source.read(number, [*schema.RECORDS.names, *derived]), reusable)

    def finish(self, undecodable: Sequence[UndecodableBatch]) -> SealedFile:
        """Complete and sync both files. Raises CorruptFileError if the rows do not read back."""
        self._flush()
        sealed = self._open().finish(undecodable, PARSER_VERSION)
        self._index.write(index_file(sealed, self._bitmaps, self._summaries))
        self._index.finish()
        return sealed

    def close(self) -> None:
        """Release the Parquet writer."""
        if self._writer is not None:
            self._writer.close()

    def _flush(self) -> None:
        for group in self._grouper.finish():
            self._write(group, ReusableParts())

    def _open(self) -> SealedFileWriter:
        if self._writer is None:
            columns = self._columns or ()
            fields = arrow_fields(columns)
            metadata = footer_metadata(columns)
            self._writer = SealedFileWriter(self._parquet, fields, metadata)
        return self._writer

    def _write(self, rows: Rows, reusable: ReusableParts) -> None:
        lines = cache(lambda: ParsedLines(lines_of(rows)))
        if self._columns is None:
            self._columns = choose_columns(lines().raw, STORED.names)
        derived, summaries = _derive(rows, lines, self._columns, reusable)
        self._summaries.append(summaries)
        self._bitmaps.append(reusable.bitmap or build_bitmap(indexed_texts(rows)))
        self._open().write(rows | derived)


def _derive(
    rows: Rows,
    lines: Callable[[], ParsedLines],
    columns: Sequence[FieldColumn],
    reusable: ReusableParts,
) -> tuple[Rows, Summaries]:
    """Return the derived columns that a row group needs, and its summaries."""
    names = stored_names(columns)
    sort_ms = numbers_of(rows[schema.SORT_TIME])
    nanos: Integers
    if reusable.columns is None:
        table = lines().table([column.field for column in columns])
        derived = dict(zip(names, to_arrow(columns, table), strict=True))
        nanos = line_nanos(lines(), sort_ms)
    else:
        arrays = converted(reusable.columns, pa.table(rows), columns, lines)
        derived = dict(zip(names, arrays, strict=True))
        if reusable.summaries is not None and reusable.columns == columns:
            return derived, reusable.summaries
        table = from_arrow(columns, pa.table(derived))
        nanos = numbers_of(rows[schema.NANOS])
    if reusable.columns is not None and reusable.summaries is not None:
        streams = reusable.summaries.streams
    else:
        derived[schema.NANOS] = number_array(
            with_pushed_nanos(nanos, lines().raw.headers), pa.int32()
        )
        streams = summarize_streams(table, lines())
    return derived, Summaries(summarize_values(table), summarize_counts(table, sort_ms), streams)
