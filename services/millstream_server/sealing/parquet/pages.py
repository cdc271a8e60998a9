"""Divides the column ``value`` into pages that can be verified and decoded singly. No I/O.

They are ordinary data pages of Parquet. The manifest lists their rows, sizes and checksums.
pyarrow reads only whole column chunks, so it receives the wanted pages as a small file of its own.
"""

from collections.abc import Sequence
from functools import cache
from itertools import pairwise

import google_crc32c
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from millstream_server.logs.columns.buffers import strings_of
from millstream_server.sealing.format.manifest import MAGIC, PAGE, PAGES_MAX
from millstream_server.sealing.parquet.encoding import FAST_LEVEL, value_file
from millstream_server.sealing.parquet.footer import ChunkFooter, EncodedGroup
from millstream_server.sealing.parquet.thrift import decode_struct

# Each page is compressed on its own. For the lines of 30 services, eight pages in a row group cost
# 0.9 % of the raw size, 13 pages 1.5 %, and 16 pages 2.7 %.
_PAGE_BYTES = 480 * 1024
# The field numbers in parquet.thrift: of PageHeader, and of DataPageHeader.
_PAGE_COMPRESSED_BYTES = 3
_DATA_HEADER = 5
_DATA_ROWS = 1


def encode_values(values: pa.Array, level: int, *, is_paged: bool) -> EncodedGroup:
    """Return a row group with only the column ``value``."""
    bounds = _page_bounds(values) if is_paged else [0, len(values)]
    pages = [values[start:end] for start, end in pairwise(bounds)]
    encoded = EncodedGroup.only_one_of(value_file(pages, level))
    return encoded._replace(pages=_page_table(encoded.chunks[0]))


def _page_bounds(values: pa.Array) -> list[int]:
    """Return the first row of each page, followed by the number of rows. The middle of a value
    determines its page, so a huge value has a page to itself."""
    bounds = strings_of(values).bounds.astype(np.int64)
    size_bytes = int(bounds[-1] - bounds[0])
    page_count = min(size_bytes // _PAGE_BYTES, PAGES_MAX)
    middles = (bounds[:-1] + bounds[1:]) // 2 - bounds[0]
    numbers = middles * page_count // (size_bytes + 1)
    return [0, *(np.flatnonzero(np.diff(numbers)) + 1).tolist(), len(values)]


def _page_table(chunk: bytes) -> bytes:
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


def decode_pages(pages: Sequence[bytes], row_count: int) -> pa.ChunkedArray:
    """Return the values of some verified pages, as bytes."""
    file = b"".join([MAGIC, *pages, _footer().encode(row_count, sum(map(len, pages)))])
    parquet = pq.ParquetFile(pa.BufferReader(file), pre_buffer=False)
    return parquet.read_row_group(0, use_threads=False).column(0)


@cache
def _footer() -> ChunkFooter:
    return ChunkFooter(value_file([pa.nulls(1, pa.binary())], FAST_LEVEL))
