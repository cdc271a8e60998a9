"""Divides the column ``value`` into pages that can be verified and decoded singly. No I/O.

They are ordinary data pages of Parquet. The manifest lists their rows, sizes and checksums.
pyarrow reads only whole column chunks, so ``ValuePage`` decodes a page itself. After its header,
a page has one frame of zstd with these parts::

    size of the levels (4) · definition levels · length (4) · value · length (4) · value ...

The levels say which rows are null. The column ``length`` then gives the position of every value, so
a page is decompressed only up to the last row that is needed.

pyarrow cannot select a page, even in a file with a page index. With whole chunks, a search for a
rare word takes 1.5 to 1.9 times the CPU time. If pyarrow gets each page as a file of its own, it
decompresses the page to its end, and searches take up to 1.24 times, with a median of 1.13
(pyarrow 27, 40 MB of each search benchmark, interleaved rounds).
"""

from compression import zstd
from itertools import pairwise

import google_crc32c
import numpy as np
import pyarrow as pa

from millstream.shared.varints import read_varint
from millstream_server.logs.columns.buffers import (
    Numbers,
    Strings,
    number_array,
    string_array,
    strings_of,
)
from millstream_server.logs.columns.cells import Booleans
from millstream_server.sealing.parquet.encoding import estimated_ratio, value_file
from millstream_server.sealing.parquet.footer import EncodedGroup
from millstream_server.sealing.parquet.thrift import decode_struct
from millstream_server.storage.sealed.manifest import PAGE, PAGES_MAX

# Each page is compressed on its own. For the lines of 30 services, seven pages in a row group cost
# 0.7 % of the raw size, 13 pages 1.5 %, and 16 pages 2.7 %.
_PAGE_BYTES = 540 * 1024
# Lines that compress better than this get larger pages, which have about the same compressed size.
# Such lines repeat more over long distances, so small pages would cost them up to half more space.
_USUAL_RATIO = 5
_LENGTH_BYTES = 4
# Decompressing only the start of a page is a fifth slower for each byte.
_PARTIAL_SHARE_MAX = 0.75
_CODEC = pa.Codec("zstd")
# The field numbers in parquet.thrift: of PageHeader, and of DataPageHeader.
_PAGE_CONTENT_BYTES = 2
_PAGE_COMPRESSED_BYTES = 3
_DATA_HEADER = 5
_DATA_ROWS = 1


def encode_values(values: pa.Array, level: int) -> EncodedGroup:
    """Return a row group with only the column ``value``."""
    pages = [values[start:end] for start, end in pairwise(_page_bounds(values))]
    encoded = EncodedGroup.only_one_of(value_file(pages, level))
    return encoded._replace(pages=page_table(encoded.chunks[0]))


def _page_bounds(values: pa.Array) -> list[int]:
    """Return the first row of each page, followed by the number of rows. The middle of a value
    determines its page, so a huge value has a page to itself."""
    bounds = strings_of(values).bounds.astype(np.int64)
    size_bytes = int(bounds[-1] - bounds[0])
    page_count = size_bytes // _PAGE_BYTES
    if page_count > 1:
        page_count = round(page_count * min(1, _USUAL_RATIO / estimated_ratio(values)))
    page_count = min(page_count, PAGES_MAX)
    middles = (bounds[:-1] + bounds[1:]) // 2 - bounds[0]
    numbers = middles * page_count // (size_bytes + 1)
    return [0, *(np.flatnonzero(np.diff(numbers)) + 1).tolist(), len(values)]


def page_table(chunk: bytes) -> bytes:
    """Return ``RowGroup.pages`` for a column chunk without a dictionary."""
    entries = []
    start = 0
    while start < len(chunk):
        header, header_end = decode_struct(chunk, start)
        page = chunk[start : header_end + header.values[_PAGE_COMPRESSED_BYTES]]
        row_count = header.values[_DATA_HEADER].values[_DATA_ROWS]
        entries.append(PAGE.pack(row_count, len(page), google_crc32c.value(page)))
        start += len(page)
    return b"".join(entries) if 1 < len(entries) <= PAGES_MAX else b""


class ValuePage:
    """A verified page. Its rows count from 0."""

    def __init__(self, page: bytes, sizes: Numbers) -> None:
        """``sizes`` is the page's part of the column ``length``."""
        header, header_end = decode_struct(page)
        self._frame = memoryview(page)[header_end:]
        self._content_bytes: int = header.values[_PAGE_CONTENT_BYTES]
        self._sizes = sizes
        self._content = memoryview(b"")
        self._is_null: Booleans = np.zeros(0, np.bool_)
        # The position of each row's end in the content.
        self._ends: Numbers = sizes[:0]
        #: The memory that the page takes at most.
        self.size_bytes = len(page) + self._content_bytes + 9 * len(sizes)

    def at(self, rows: Numbers) -> pa.Array:
        """Return the values of one or more ascending rows."""
        self._decompress_through(rows.item(-1))
        is_null = self._is_null[rows]
        # The gaps between the values become items too, which are then left out.
        bounds = self._ends[rows].repeat(2)
        bounds[::2] -= self._sizes[rows] * ~is_null
        wanted = np.arange(0, len(bounds), 2)
        indexes = number_array(wanted, pa.int64(), is_null if is_null.any() else None)
        return string_array(Strings(bounds, self._content, None)).take(indexes)

    def item(self, row: int) -> bytes | None:
        """Return the value of one row."""
        self._decompress_through(row)
        if self._is_null[row]:
            return None
        end = self._ends.item(row)
        return self._content[end - self._sizes.item(row) : end].tobytes()

    def _decompress_through(self, row: int) -> None:
        if not self._content:
            # The levels take far less than a byte for each row.
            end_max = (
                int(self._sizes[: row + 1].sum()) + _LENGTH_BYTES * (row + 4) + len(self._sizes)
            )
            self._decompress(end_max)
            levels_end = _LENGTH_BYTES + int.from_bytes(self._content[:_LENGTH_BYTES], "little")
            levels = self._content[_LENGTH_BYTES:levels_end].tobytes()
            self._is_null = _null_rows(levels)[: len(self._sizes)]
            self._ends = ((self._sizes + _LENGTH_BYTES) * ~self._is_null).cumsum() + levels_end
            assert self._ends[-1] == self._content_bytes
        if self._ends.item(row) > len(self._content):
            self._decompress(self._content_bytes)

    def _decompress(self, size_bytes: int) -> None:
        if size_bytes > _PARTIAL_SHARE_MAX * self._content_bytes:
            content = _CODEC.decompress(self._frame, self._content_bytes, asbytes=True)
        else:
            content = zstd.ZstdDecompressor().decompress(self._frame, size_bytes)
        self._content = memoryview(content)


def _null_rows(levels: bytes) -> Booleans:
    """Decode levels of one bit in Parquet's hybrid of run-length encoding and bit-packing. The
    result may be padded."""
    runs = []
    at = 0
    while at < len(levels):
        head, at = read_varint(levels, at, len(levels))
        count, is_packed = divmod(head, 2)
        data = np.frombuffer(levels, np.uint8, count if is_packed else 1, at)
        runs.append(np.unpackbits(data, bitorder="little") if is_packed else data.repeat(count))
        at += len(data)
    is_null: Booleans = np.concatenate(runs) == 0
    return is_null
