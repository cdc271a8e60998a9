"""Builds a Parquet footer for row groups from several files. No I/O.

pyarrow cannot copy a row group without decoding it and compressing it again.

A merge therefore copies the bytes of the row group, and takes over its entry from the old footer.
If the row group moves from byte 4 to byte 1,004, every position in that entry grows by 1,000.
"""

from collections.abc import Sequence

from millstream_server.sealing.format.manifest import MAGIC
from millstream_server.sealing.parquet.thrift import Struct, decode_struct, encode_struct

# The field numbers in parquet.thrift: of FileMetaData,
_FILE_ROWS = 3
_FILE_GROUPS = 4
# of RowGroup,
_GROUP_CHUNKS = 1
_GROUP_ROWS = 3
_GROUP_POSITION = 5
_GROUP_BYTES = 6
_GROUP_ORDINAL = 7
# of ColumnChunk,
_CHUNK_POSITION = 2
_CHUNK_METADATA = 3
# and of ColumnMetaData.
_DATA_PAGE_POSITION = 9
_DICTIONARY_PAGE_POSITION = 11


def group_entries(footer: bytes) -> list[Struct]:
    """Return a footer's entry for each row group."""
    file, _ = decode_struct(footer)
    entries: list[Struct] = file.values[_FILE_GROUPS].items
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
        group[_GROUP_POSITION] = position
        group[_GROUP_ORDINAL] = number
        position += group[_GROUP_BYTES]
    file, _ = decode_struct(footer)
    file.values[_FILE_GROUPS].items[:] = entries
    file.values[_FILE_ROWS] = sum(group[_GROUP_ROWS] for _, group in entries)
    encoded = encode_struct(file)
    return encoded + len(encoded).to_bytes(4, "little") + MAGIC
