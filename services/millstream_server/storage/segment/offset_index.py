"""The sparse offset index of a segment, which maps offsets to positions. It is only a hint
(invariant 35).

::

    <base offset>.index   entries of 16 bytes, little-endian
    u64  base offset of a batch
    u32  position of its frame in the segment file
    u32  CRC-32C of the segment's base offset and the 12 bytes before
"""

from typing import NamedTuple

from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.segment.index_file import IndexFile


class OffsetEntry(NamedTuple):
    """The base offset of a batch and its position in the segment file."""

    offset: int
    position: int


class OffsetIndex(IndexFile[OffsetEntry]):
    """The offset index of one segment."""

    def __init__(self, files: Files, path: str, base_offset: int) -> None:
        super().__init__(files, path, base_offset, "<QI", OffsetEntry)
