"""Builds a Parquet footer for row groups from several files. No I/O.

pyarrow cannot copy a row group without decoding it and compressing it again.
"""

from collections.abc import Sequence

from millstream_server.sealing.format.manifest import MAGIC
from millstream_server.sealing.parquet.thrift import Struct, decode_struct, encode_struct

# The field numbers of FileMetaData, RowGroup, ColumnChunk and ColumnMetaData in parquet.thrift.
_FILE_ROWS, _FILE_GROUPS = 3, 4
_GROUP_CHUNKS, _GROUP_ROWS, _GROUP_POSITION, _GROUP_BYTES, _GROUP_ORDINAL = 1, 3, 5, 6, 7
_CHUNK_POSITION, _CHUNK_METADATA = 2, 3
_DATA_PAGE_POSITION, _DICTIONARY_PAGE_POSITION = 9, 11


def group_entries(footer: bytes) -> list[Struct]:
    """Return a footer's entry for each row group."""
    entries: list[Struct] = decode_struct(footer)[0].values[_FILE_GROUPS].items
    return entries


def with_groups(footer: bytes, entries: Sequence[Struct]) -> bytes:
    """Return a footer with other row groups, which have its schema and lie in the file without
    gaps. This updates the positions in their entries."""
    position = len(MAGIC)
    for number, (_, group) in enumerate(entries):
        shift = position - group[_GROUP_POSITION]
        for _, chunk in group[_GROUP_CHUNKS].items:
            for fields, field in (
                (chunk, _CHUNK_POSITION),
                (chunk[_CHUNK_METADATA].values, _DATA_PAGE_POSITION),
                (chunk[_CHUNK_METADATA].values, _DICTIONARY_PAGE_POSITION),
            ):
                if fields.get(field):  # An unused position is zero or absent.
                    fields[field] += shift
        group[_GROUP_POSITION], group[_GROUP_ORDINAL] = position, number
        position += group[_GROUP_BYTES]
    file, _ = decode_struct(footer)
    file.values[_FILE_GROUPS].items[:] = entries
    file.values[_FILE_ROWS] = sum(group[_GROUP_ROWS] for _, group in entries)
    encoded = encode_struct(file)
    return encoded + len(encoded).to_bytes(4, "little") + MAGIC
