"""A *cell block* stores the cells of any one field for the rows of one row group. No I/O.

It has the distinct cells, and a code for each row. The codes are stored by their byte planes,
because the higher bytes are mostly zero. The cells and each plane are separate frames of zstd, so
that each has its own entropy coding.
"""

from collections.abc import Sequence
from itertools import accumulate, chain

import numpy as np
from msgspec import msgpack

from millstream_server.logs.columns.cells import IRREGULAR, Cell
from millstream_server.logs.columns.table import Cells, group_rows
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.sealing.columns.packing import Packed

BLOCK_LAYOUT_VERSION = 1
_ZSTD_LEVEL = 6
_decode = msgpack.Decoder(tuple[list[Cell], bytes]).decode


def encode_cells(cells: Cells) -> bytes:
    """Return the block for at least one row. It omits the cells that no row has."""
    codes, examples = group_rows(len(cells.codes), [cells.codes])
    order = np.argsort(-np.bincount(codes), kind="stable")  # Frequent cells get the small codes.
    codes = order.argsort().take(codes)
    distinct = [
        IRREGULAR if isinstance(cell, str) and without_surrogates(cell) != cell else cell
        for cell in cells.at(examples[order])
    ]
    width = np.min_scalar_type(len(distinct)).itemsize
    planes = codes.astype(f"<u{width}").view(np.uint8).reshape(-1, width).T
    content = msgpack.encode((distinct, planes.tobytes()))
    pieces = [content[: -planes.size], *(plane.tobytes() for plane in planes)]
    return Packed.of(*pieces, level=_ZSTD_LEVEL).to_block()


def decode_cells(blocks: Sequence[bytes], row_counts: Sequence[int]) -> Cells:
    """Return the cells of several row groups as one column. An empty block stands for irregular
    cells."""
    return joined_columns(list(map(_decoded, blocks, row_counts)), row_counts)


def joined_columns(columns: Sequence[Cells | None], row_counts: Sequence[int]) -> Cells:
    """Return the columns of several row groups as one. None stands for irregular cells."""
    parts = [
        cells or Cells(np.zeros(row_count, np.uint8), [IRREGULAR])
        for cells, row_count in zip(columns, row_counts, strict=True)
    ]
    numbers, distinct = Cells.of(list(chain.from_iterable(part.distinct for part in parts)))
    numbers = numbers.astype(np.min_scalar_type(len(distinct)))
    starts = accumulate((len(part.distinct) for part in parts[:-1]), initial=0)
    codes = [numbers[start:].take(part.codes) for start, part in zip(starts, parts, strict=True)]
    return Cells(np.concatenate(codes), distinct)


def _decoded(block: bytes, row_count: int) -> Cells | None:
    if not block:
        return None
    distinct, data = _decode(Packed.from_block(block).content())
    planes = np.frombuffer(data, np.uint8).reshape(-1, row_count)
    return Cells(np.frombuffer(planes.T.tobytes(), f"<u{len(planes)}"), distinct)
