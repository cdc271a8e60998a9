"""Builds a Parquet footer for column chunks from several files. No I/O.

pyarrow cannot copy a column chunk without decoding it and compressing it again, and it encodes all
row groups of a file in the same way.

A writer therefore copies the bytes of each chunk, and takes over its entry from the old footer. If
the chunk moves from byte 4 to byte 1,004, every position in that entry grows by 1,000.

Copying the row groups with pyarrow's reader and writer takes 8 times the CPU time at zstd's level
1, and 34 times at level 8 (pyarrow 27, 17 MB of each search benchmark, interleaved rounds).
"""

from collections.abc import Sequence
from typing import NamedTuple

from millstream_server.sealing.parquet.thrift import Struct, decode_struct, encode_struct
from millstream_server.storage.sealed.manifest import MAGIC

# The field numbers in parquet.thrift: of FileMetaData,
_FILE_ROWS = 3
_FILE_GROUPS = 4
# of RowGroup,
_GROUP_CHUNKS = 1
_GROUP_UNCOMPRESSED_BYTES = 2
_GROUP_POSITION = 5
_GROUP_BYTES = 6
_GROUP_ORDINAL = 7
# of ColumnChunk,
_CHUNK_POSITION = 2
_CHUNK_METADATA = 3
# and of ColumnMetaData.
_CHUNK_UNCOMPRESSED_BYTES = 6
_CHUNK_BYTES = 7
_DATA_PAGE_POSITION = 9
_DICTIONARY_PAGE_POSITION = 11


def group_entries(footer: bytes) -> list[Struct]:
    """Return a footer's entry for each row group."""
    file, _ = decode_struct(footer)
    entries: list[Struct] = file.values[_FILE_GROUPS].items
    return entries


class EncodedGroup(NamedTuple):
    """A row group of some file: its entry in the footer, and its column chunks."""

    entry: Struct
    chunks: list[bytes]
    #: As in ``RowGroup``.
    pages: bytes = b""

    @classmethod
    def only_one_of(cls, file: bytes) -> "EncodedGroup":
        """Return the row group of a file that has no other."""
        footer_bytes = int.from_bytes(file[-8:-4], "little")
        [entry] = group_entries(file[-8 - footer_bytes :])
        chunks = []
        for chunk in _chunk_entries(entry):
            start = _start_of(chunk)
            chunks.append(file[start : start + chunk.values[_CHUNK_METADATA].values[_CHUNK_BYTES]])
        return cls(entry, chunks)

    def take_chunk(self, leaf: int, other: "EncodedGroup", other_leaf: int) -> None:
        """Replace a column chunk with one of a row group with the same rows."""
        _chunk_entries(self.entry)[leaf] = _chunk_entries(other.entry)[other_leaf]
        self.chunks[leaf] = other.chunks[other_leaf]

    def entry_at(self, number: int, position: int) -> bytes:
        """Return the encoded entry for a file in which the group has this number, and its chunks
        lie at this position without gaps. This updates the positions and sizes in ``entry``."""
        group = self.entry.values
        group[_GROUP_POSITION] = position
        group[_GROUP_ORDINAL] = number
        group[_GROUP_UNCOMPRESSED_BYTES] = 0
        for chunk in _chunk_entries(self.entry):
            _move(chunk, position)
            metadata = chunk.values[_CHUNK_METADATA].values
            group[_GROUP_UNCOMPRESSED_BYTES] += metadata[_CHUNK_UNCOMPRESSED_BYTES]
            position += metadata[_CHUNK_BYTES]
        group[_GROUP_BYTES] = position - group[_GROUP_POSITION]
        return encode_struct(self.entry)


def with_groups(footer: bytes, entries: Sequence[bytes], row_count: int) -> bytes:
    """Return a footer with the encoded entries of other row groups, which have its schema."""
    file, _ = decode_struct(footer)
    file.values[_FILE_GROUPS].items[:] = entries
    file.values[_FILE_ROWS] = row_count
    encoded = encode_struct(file)
    return encoded + len(encoded).to_bytes(4, "little") + MAGIC


def _chunk_entries(entry: Struct) -> list[Struct]:
    chunks: list[Struct] = entry.values[_GROUP_CHUNKS].items
    return chunks


def _start_of(chunk: Struct) -> int:
    metadata = chunk.values[_CHUNK_METADATA].values
    start: int = metadata.get(_DICTIONARY_PAGE_POSITION) or metadata[_DATA_PAGE_POSITION]
    return start


def _move(chunk: Struct, position: int) -> None:
    shift = position - _start_of(chunk)
    metadata = chunk.values[_CHUNK_METADATA].values
    for fields, field in (
        (chunk.values, _CHUNK_POSITION),
        (metadata, _DATA_PAGE_POSITION),
        (metadata, _DICTIONARY_PAGE_POSITION),
    ):
        if fields.get(field):  # An unused position is zero or absent.
            fields[field] += shift
