"""Writes the rows of a rewrite: forms row groups, and derives their columns and their index.

Deriving the field columns, the summaries and the bitmap means parsing the lines, so a merge reuses
them where it can. A full row group with the same columns is copied as bytes. If the new file has
one more column, only that field is extracted, and the bitmap and the compressed values are reused.
"""

from collections.abc import Callable, Sequence
from functools import cache

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import listed, number_array, numbers_of, strings_of
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import FieldTable
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.names import TooManyNamesError
from millstream_server.logs.fields.bulk.nanos import line_nanos
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.sealing.columns.array_members import table_for_columns
from millstream_server.sealing.columns.arrow import (
    arrow_fields,
    converted,
    from_arrow,
    stored_names,
    to_arrow,
)
from millstream_server.sealing.columns.derived_blocks import RULES_VERSIONS, derived_blocks
from millstream_server.sealing.columns.json_labels import labels_of_fields, summarize_labels
from millstream_server.sealing.columns.schema import FieldColumn
from millstream_server.sealing.columns.streams.summaries import summarize_streams
from millstream_server.sealing.columns.summaries import summarize_counts, summarize_values
from millstream_server.sealing.columns.tallies.layout import TALLY_BLOCK
from millstream_server.sealing.columns.tallies.writer import tally_block
from millstream_server.sealing.format_changes.parser_changes import with_parser_marks
from millstream_server.sealing.format_changes.recording import current_recording
from millstream_server.sealing.format_changes.schema_changes import CurrentNotes, stored_note
from millstream_server.sealing.format_changes.starts import summarize_starts
from millstream_server.sealing.index.bitmaps import build_bitmap
from millstream_server.sealing.index.layout import Bitmap
from millstream_server.sealing.parquet.derived import Summaries, footer_metadata, index_file
from millstream_server.sealing.parquet.footer import EncodedGroup
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.parquet.writer import SealedFileWriter
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RecordRows, RowGrouper, is_full
from millstream_server.sealing.rows.lines import Lines, decoded_groups
from millstream_server.sealing.rows.schema import Rows
from millstream_server.sealing.worker.files.job_files import TargetFile
from millstream_server.sealing.worker.reuse import ReusableParts
from millstream_server.storage.sealed.manifest import ParserRecord, UndecodableBatch


class RowOutput:
    """Receives records in offset order, and writes the Parquet file and the search index."""

    def __init__(
        self,
        parquet: TargetFile,
        index: TargetFile,
        columns: Sequence[FieldColumn],
        group_bytes: int,
        parsers: ParserSet,
        notes: CurrentNotes,
    ) -> None:
        self.parsers = parsers
        self._notes = notes
        self._index = index
        self._columns = columns
        self._group_bytes = group_bytes
        self._grouper = RowGrouper(group_bytes)
        self._writer = SealedFileWriter(parquet, arrow_fields(columns), group_bytes)
        self._bitmaps: list[Bitmap] = []
        self._summaries: list[Summaries] = []

    def add_batches(self, rows: Rows) -> None:
        """Add the rows of decoded batches."""
        self.add(RecordRows.of(rows))

    def add(self, records: RecordRows) -> None:
        """Add any number of records."""
        for group in self._grouper.add(records):
            self._decode_and_write(group)

    def add_group(
        self, source: SealedFile, number: int, parts: Callable[[], ReusableParts]
    ) -> None:
        """Add a full row group. It stays as it is, unless it is stale, or that would leave a small
        one before."""
        pending_bytes = self._grouper.pending_bytes
        is_merged = pending_bytes and not is_full(pending_bytes, self._group_bytes)
        note = None if is_merged else self._notes.of(source, number)
        if note is None:
            self.add(source.read_records(number))
            return
        self._flush()
        reusable = parts()
        columns, bitmap, summaries = reusable
        is_current = columns == self._columns and self._writer.can_copy(source)
        if bitmap and summaries and is_current and not summaries.outdated_cells:
            self._bitmaps.append(bitmap)
            self._summaries.append(summaries)
            self._writer.copy(source, number, note)
        else:
            names = [] if columns is None else [schema.NANOS, *stored_names(columns)]
            stored = source.read(number, names)
            records = source.read_records(number)
            lines = Lines(records.columns[schema.KEY], records.columns[schema.VALUE], note)
            if note.has_text:
                lines = source.read_lines(number)
            self._write(records, lines, reusable, stored, source.read_encoded(number))

    def finish(self, undecodable: Sequence[UndecodableBatch]) -> SealedFile:
        """Complete and sync both files. Raises CorruptFileError if the rows do not read back."""
        self._flush()
        parser = ParserRecord(PARSER_VERSION, current_recording(), self.parsers.encoded)
        sealed = self._writer.finish(undecodable, parser, footer_metadata(self._columns))
        for piece in index_file(sealed, self._bitmaps, self._summaries):
            self._index.write(piece)
        self._index.finish()
        return sealed

    def _flush(self) -> None:
        for group in self._grouper.finish():
            self._decode_and_write(group)

    def _decode_and_write(self, group: RecordRows) -> None:
        for records, lines in decoded_groups(group, self._notes.schemas, self._group_bytes):
            note = stored_note(lines.note, records)
            self._write(records, lines._replace(note=note), ReusableParts(), {}, None)

    def _write(
        self,
        records: RecordRows,
        shown: Lines,
        reusable: ReusableParts,
        stored: Rows,
        encoded: EncodedGroup | None,
    ) -> None:
        """``stored`` has the reusable columns, and ``encoded`` is the row group that had them."""
        rows = records.columns | stored | {schema.KEY: shown.keys, schema.VALUE: shown.values}
        raw = RawLines(shown.values, records.headers, self.parsers, shown.is_event)
        lines = cache(lambda: ParsedLines(raw))
        if reusable.summaries is not None:
            cells = reusable.summaries.cells
            if outdated := reusable.summaries.outdated_cells:
                cells = {**cells, **derived_blocks(lines(), outdated)}
        else:  # This comes first, because the columns can use the fields that it finds.
            cells = _cell_blocks(lines(), rows)
        derived, summaries = _derive(
            rows, lines, self._columns, reusable, has_tallies=TALLY_BLOCK in cells
        )
        lines.cache_clear()  # Parsed lines take several times the memory of their text.
        self._summaries.append(summaries._replace(cells=cells))
        compressed_bytes = self._writer.write(records, shown, stored | derived, encoded)
        bitmap = reusable.bitmap
        if bitmap is None:
            texts = indexed_texts(shown, records.headers)
            bitmap = build_bitmap(texts, compressed_bytes, self._writer.page_bounds)
        self._bitmaps.append(bitmap)


def _cell_blocks(lines: ParsedLines, rows: Rows) -> dict[str, bytes]:
    try:
        tallies = tally_block(lines, rows[schema.KEY], numbers_of(rows[schema.SORT_TIME]))
    except TooManyNamesError:  # The derived fields would list all names too.
        # Empty blocks still record their versions, which show that arrays are marked.
        return dict.fromkeys(RULES_VERSIONS, b"")
    return derived_blocks(lines) | ({TALLY_BLOCK: tallies} if tallies else {})


def _derive(
    rows: Rows,
    lines: Callable[[], ParsedLines],
    columns: Sequence[FieldColumn],
    reusable: ReusableParts,
    *,
    has_tallies: bool,
) -> tuple[Rows, Summaries]:
    """Return the derived columns that a row group needs, and its summaries."""
    names = stored_names(columns)
    sort_ms = numbers_of(rows[schema.SORT_TIME])

    def extract(fields: Sequence[str]) -> FieldTable:
        return table_for_columns(lines(), fields, has_tallies=has_tallies)

    if reusable.columns is None:
        table = extract([column.field for column in columns])
        derived = dict(zip(names, to_arrow(columns, table, lines), strict=True))
        derived[schema.NANOS] = number_array(line_nanos(lines(), sort_ms), pa.int32())
    else:
        arrays = converted(reusable.columns, pa.table(rows), columns, extract)
        derived = dict(zip(names, arrays, strict=True))
        if reusable.summaries is not None and reusable.columns == columns:
            return derived, reusable.summaries
        table = from_arrow(columns, pa.table(derived))
    values = summarize_values(with_parser_marks(table, lines(), rows[schema.KEY]))
    sizes = np.diff(strings_of(rows[schema.VALUE]).bounds)
    counts = summarize_counts(table, sort_ms, sizes)
    if reusable.columns is not None and reusable.summaries is not None:
        labels = labels_of_fields(reusable.summaries.labels, table.columns)
        return derived, reusable.summaries._replace(values=values, counts=counts, labels=labels)
    streams = summarize_streams(table, lines())
    starts = summarize_starts(lines().layers)
    return derived, Summaries(values, counts, streams, starts, summarize_labels(table, lines()))


def indexed_texts(lines: Lines, headers: HeaderSets) -> list[bytes]:
    """Return the values, and the distinct keys, header names and header values. The nanoseconds of
    the reserved header are left out, because no query matches that header."""
    texts = listed(lines.values, b"")
    for column in (lines.keys, *headers.distinct.array.values.flatten()):
        texts += listed(column.unique(), b"")
    return texts
