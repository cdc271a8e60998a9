"""Writes the Parquet file of a sealed segment, and checks that it reads back."""

from collections.abc import Iterator, Mapping, Sequence
from io import BytesIO

import google_crc32c
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec.structs import replace

from millstream_server.logs.columns.buffers import flags_of, headers_of, numbers_of, strings_of
from millstream_server.sealing.format.manifest import (
    CHUNK,
    FORMAT_VERSION,
    MAGIC,
    CorruptFileError,
    ParquetManifest,
    RowGroup,
    UndecodableBatch,
    encode_tail,
    read_exactly,
)
from millstream_server.sealing.parquet.footer import group_entries, with_groups
from millstream_server.sealing.parquet.layout import STORED, to_stored
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.parquet.thrift import Struct
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.groups import record_sizes
from millstream_server.sealing.rows.schema import Rows
from millstream_server.sealing.worker.files.job_files import TargetFile

# On log lines with random ids, level 1 is faster than the default of 3, and its output is smaller.
_ZSTD_LEVEL = 1
# Readers always read whole column chunks, which compress best as one page.
_PAGE_BYTES = 8 * 1024 * 1024
_ASCENDING = (schema.OFFSET, schema.TIMESTAMP, schema.APPEND_TIME, schema.CREATE_TIME)
_REPETITIVE = (
    schema.KEY,
    schema.LENGTH,
    schema.LEADER_EPOCH,
    f"{schema.HEADERS}.list.element.name",
    f"{schema.HEADERS}.list.element.value",
)


class SealedFileWriter:
    """Writes row groups, and then the manifest and the footer."""

    def __init__(
        self, target: TargetFile, fields: Sequence[pa.Field], metadata: Mapping[bytes, bytes]
    ) -> None:
        """``fields`` describes the field columns, and ``metadata`` goes into the footer."""
        self._target = target
        self._schema = pa.schema([*STORED, *fields])
        # pyarrow writes to memory, so that it never sees an error of the disk.
        self._buffer = BytesIO()
        self._writer = pq.ParquetWriter(
            self._buffer,
            self._schema,
            compression="zstd",
            compression_level=_ZSTD_LEVEL,
            data_page_size=_PAGE_BYTES,
            use_dictionary=[*_REPETITIVE, *(field.name for field in fields)],
            column_encoding=dict.fromkeys(_ASCENDING, "DELTA_BINARY_PACKED"),
            write_statistics=[schema.OFFSET, schema.TIMESTAMP],
            write_page_checksum=True,
            store_schema=False,
        )
        version = {b"millstream.format_version": b"%d" % FORMAT_VERSION}
        self._writer.add_key_value_metadata({**version, **metadata})
        self._groups: list[RowGroup] = []
        # By number: the fingerprints of the written row groups, and the entries of the copied ones.
        self._fingerprints: dict[int, int] = {}
        self._copied: dict[int, Struct] = {}
        target.write(self._take())

    def write(self, rows: Rows) -> None:
        """Write a row group. It needs the record columns, the nanoseconds and the field columns."""
        stored, used = to_stored(rows)
        offsets = numbers_of(rows[schema.OFFSET])
        sort_ms = numbers_of(rows[schema.SORT_TIME])
        self._fingerprints[len(self._groups)] = _fingerprint(rows)
        self._groups.append(
            RowGroup(
                first_offset=int(offsets[0]),
                next_offset=int(offsets[-1]) + 1,
                row_count=len(offsets),
                size_bytes=int(record_sizes(rows).sum()),
                min_sort_ms=int(sort_ms.min()),
                max_sort_ms=int(sort_ms.max()),
                used_columns=used,
            )
        )
        columns = [stored[name] for name in self._schema.names]
        self._writer.write_table(pa.Table.from_arrays(columns, schema=self._schema), len(offsets))
        self._target.write(self._take())

    def can_copy(self, source: SealedFile) -> bool:
        """True if another file has the same columns."""
        return bool(source.stored_schema.equals(self._schema))

    def copy(self, source: SealedFile, number: int) -> None:
        """Copy a row group without decoding it. Raises the errors of reading the source."""
        self._target.write(source.read_encoded(number))
        self._copied[len(self._groups)] = source.group_entries[number]
        self._groups.append(source.groups[number])

    def finish(self, undecodable: Sequence[UndecodableBatch], parser_version: int) -> SealedFile:
        """Complete the file, and decode its records again, because it will be their only copy.
        Raises CorruptFileError if they differ."""
        self._writer.close()
        footer = self._take()
        if self._copied:
            entries = group_entries(footer)
            for number, entry in self._copied.items():
                entries.insert(number, entry)
            footer = with_groups(footer, entries)
        self._target.flush()
        groups = self._with_checksums(pq.read_metadata(pa.BufferReader(MAGIC + footer)))
        manifest = ParquetManifest(tuple(groups), tuple(undecodable), parser_version)
        self._target.write(encode_tail(manifest, footer))
        self._target.finish()
        sealed = SealedFile(self._target)
        for number, group in enumerate(self._groups):
            rows = sealed.read(number, schema.RECORDS.names)
            if number in self._copied:
                is_intact = sealed.groups[number].chunks == group.chunks
            else:
                is_intact = _fingerprint(rows) == self._fingerprints[number]
            if not is_intact:
                raise CorruptFileError(f"row group {number} does not have the written records")
        return sealed

    def close(self) -> None:
        """Release pyarrow's writer, whether or not the file is complete."""
        self._writer.close()

    def _take(self) -> bytes:
        data = self._buffer.getvalue()
        self._buffer.seek(0)
        self._buffer.truncate()
        return data

    def _with_checksums(self, metadata: pq.FileMetaData) -> Iterator[RowGroup]:
        """pyarrow reveals the bounds of the column chunks only in the footer."""
        position = len(MAGIC)
        for number, group in enumerate(self._groups):
            start = position
            chunks = []
            columns = metadata.row_group(number)
            for leaf in range(columns.num_columns):
                column = columns.column(leaf)
                if (column.dictionary_page_offset or column.data_page_offset) != position:
                    raise CorruptFileError("the footer has a wrong position for a column chunk")
                length = column.total_compressed_size
                chunk = read_exactly(self._target, position, length)
                chunks.append(CHUNK.pack(length, google_crc32c.value(chunk)))
                position += length
            yield replace(group, position=start, chunks=b"".join(chunks))
        if position != self._target.size():
            raise CorruptFileError("pyarrow wrote bytes that belong to no column chunk")


def _fingerprint(rows: Rows) -> int:
    checksum = 0
    for name in schema.RECORDS.names:
        for piece in _content(rows[name]):
            checksum = google_crc32c.extend(checksum, piece)
    return checksum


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
