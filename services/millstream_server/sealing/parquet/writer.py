"""Writes the Parquet file of a sealed segment, and checks that it reads back."""

from collections.abc import Iterator, Mapping, Sequence

import google_crc32c
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec.structs import replace

from millstream_server.logs.columns.buffers import flags_of, headers_of, numbers_of, strings_of
from millstream_server.sealing.parquet.encoding import (
    FAST_LEVEL,
    LevelChooser,
    empty_file,
    encode_group,
)
from millstream_server.sealing.parquet.footer import EncodedGroup, with_groups
from millstream_server.sealing.parquet.layout import (
    VALUE_LEAF,
    decoded_columns,
    file_schema,
    to_stored,
)
from millstream_server.sealing.parquet.pages import encode_values
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.parquet.times import separate_periods
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import RecordRows, is_full
from millstream_server.sealing.rows.lines import Lines
from millstream_server.sealing.rows.schema import Rows
from millstream_server.sealing.worker.files.job_files import TargetFile
from millstream_server.storage.sealed.manifest import (
    CHUNK,
    FORMAT_VERSION,
    MAGIC,
    PAGES_FORMAT_VERSION,
    CorruptFileError,
    ParquetManifest,
    ParserRecord,
    RowGroup,
    SchemaNote,
    UndecodableBatch,
    encode_tail,
)


class SealedFileWriter:
    """Writes row groups, and then the manifest and the footer."""

    def __init__(self, target: TargetFile, fields: Sequence[pa.Field], group_bytes: int) -> None:
        """``fields`` describes the field columns. ``group_bytes`` is a row group's target size."""
        self._target = target
        self._group_bytes = group_bytes
        self._field_names = [field.name for field in fields]
        self._schema = file_schema(fields)
        self._levels = LevelChooser()
        self._groups: list[RowGroup] = []
        # The footer's entries are kept encoded, because a decoded one takes over 100 kB.
        self._entries: list[bytes] = []
        # The fingerprints of the row groups that were not copied, by their numbers.
        self._fingerprints: dict[int, int] = {}
        self._position = len(MAGIC)
        target.write(MAGIC)

    def write(
        self, records: RecordRows, lines: Lines, derived: Rows, earlier: EncodedGroup | None
    ) -> int:
        """Write a row group, and return the compressed size of its values. ``derived`` has the
        nanoseconds and the field columns. If ``earlier`` has the same lines, they are not
        compressed again."""
        stored, used = to_stored(records, lines, derived)
        offsets = numbers_of(records.columns[schema.OFFSET])
        sort_ms = numbers_of(records.columns[schema.SORT_TIME])
        epochs = numbers_of(records.columns[schema.LEADER_EPOCH])
        weight_bytes = int(records.weights().sum())
        if lines.note.has_text:
            shown = records.columns | {schema.KEY: lines.keys, schema.VALUE: lines.values}
            weight_bytes = max(weight_bytes, int(records._replace(columns=shown).weights().sum()))
        group = RowGroup(
            first_offset=int(offsets[0]),
            next_offset=int(offsets[-1]) + 1,
            row_count=len(offsets),
            size_bytes=int(records.sizes().sum()),
            min_sort_ms=int(sort_ms.min()),
            max_sort_ms=int(sort_ms.max()),
            separate_periods_ms=separate_periods(sort_ms),
            used_columns=used,
            stored_weight_bytes=weight_bytes,
            leader_epoch=int(epochs[0]) if (epochs == epochs[0]).all() else None,
            schemas=lines.note,
            decoded_columns=decoded_columns(stored, used),
        )
        level = FAST_LEVEL
        if is_full(group.weight_bytes, self._group_bytes):
            level = self._levels.level_for(lines.values)
        values = earlier or encode_values(stored[schema.VALUE], level)
        stored[schema.VALUE] = pa.nulls(group.row_count, pa.string())
        encoded = encode_group(self._table_of(stored), self._field_names, level)
        encoded.take_chunk(VALUE_LEAF, values, VALUE_LEAF if earlier else 0)
        self._fingerprints[len(self._groups)] = _fingerprint(records)
        self._append(replace(group, pages=values.pages), encoded)
        return len(encoded.chunks[VALUE_LEAF])

    @property
    def page_bounds(self) -> list[int]:
        """``RowGroup.page_bounds`` of the last row group."""
        return self._groups[-1].page_bounds

    def can_copy(self, source: SealedFile) -> bool:
        """True if another file has the same columns."""
        return bool(source.stored_schema.equals(self._schema))

    def copy(self, source: SealedFile, number: int, note: SchemaNote) -> None:
        """Copy a row group without decoding it. Raises the errors of reading the source."""
        self._append(replace(source.groups[number], schemas=note), source.read_encoded(number))

    def finish(
        self,
        undecodable: Sequence[UndecodableBatch],
        parser: ParserRecord,
        metadata: Mapping[bytes, bytes],
    ) -> SealedFile:
        """Complete the file, with ``metadata`` in its footer. The newly encoded records are decoded
        again, because it will be their only copy. Raises CorruptFileError if they differ."""
        has_text = any(group.schemas and group.schemas.has_text for group in self._groups)
        format_version = FORMAT_VERSION if has_text else PAGES_FORMAT_VERSION
        version = {b"millstream.format_version": b"%d" % format_version}
        empty_footer = empty_file(self._schema, {**version, **metadata}).removeprefix(MAGIC)
        row_count = sum(group.row_count for group in self._groups)
        footer = with_groups(empty_footer, self._entries, row_count)
        self._check_positions(pq.read_metadata(pa.BufferReader(MAGIC + footer)))
        manifest = ParquetManifest.of(self._groups, undecodable, parser)
        self._target.write(encode_tail(manifest, footer, format_version))
        self._target.finish()
        sealed = SealedFile(self._target)
        for number, fingerprint in self._fingerprints.items():
            if _fingerprint(sealed.read_records(number)) != fingerprint:
                raise CorruptFileError(f"row group {number} does not have the written records")
        return sealed

    def _table_of(self, stored: Rows) -> pa.Table:
        """An array may be a dictionary of its column's type, which is the same type in Parquet."""
        fields = [field.with_type(stored[field.name].type) for field in self._schema]
        arrays = [stored[field.name] for field in fields]
        return pa.Table.from_arrays(arrays, schema=pa.schema(fields))

    def _append(self, group: RowGroup, encoded: EncodedGroup) -> None:
        chunks = [CHUNK.pack(len(chunk), google_crc32c.value(chunk)) for chunk in encoded.chunks]
        self._groups.append(replace(group, position=self._position, chunks=b"".join(chunks)))
        self._entries.append(encoded.entry_at(len(self._entries), self._position))
        data = b"".join(encoded.chunks)
        self._target.write(data)
        self._position += len(data)

    def _check_positions(self, metadata: pq.FileMetaData) -> None:
        for number, group in enumerate(self._groups):
            columns = metadata.row_group(number)
            chunks = [columns.column(leaf) for leaf in range(columns.num_columns)]
            starts = [chunk.dictionary_page_offset or chunk.data_page_offset for chunk in chunks]
            if [*starts, starts[-1] + chunks[-1].total_compressed_size] != group.chunk_positions:
                raise CorruptFileError("the footer has a wrong position for a column chunk")


def _fingerprint(records: RecordRows) -> int:
    codes, nanos, distinct = records.headers
    checksum = google_crc32c.value(np.concatenate([codes, nanos], dtype=np.int32).tobytes())
    for column in (distinct.array, *map(records.columns.get, schema.WITHOUT_HEADERS)):
        for piece in _content(column):
            checksum = google_crc32c.extend(checksum, piece)
    return int(checksum)


def _content(column: pa.Array) -> Iterator[bytes | memoryview]:
    """Yield bytes that depend on the values of a column, but not on its layout in memory."""
    if pa.types.is_list(column.type):
        bounds = headers_of(column).bounds
        yield np.diff(bounds).tobytes()
        for field in column.values[bounds[0] : bounds[-1]].flatten():
            yield from _content(field)
    elif pa.types.is_binary(column.type):
        bounds, data, is_null = strings_of(column)
        yield np.diff(bounds).tobytes()
        yield data[bounds[0] : bounds[-1]]
        yield b"" if is_null is None else is_null.tobytes()
    else:
        yield (flags_of if pa.types.is_boolean(column.type) else numbers_of)(column).tobytes()
