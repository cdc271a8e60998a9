r"""Builds the bitmap of a row group from its raw and its decoded text. No I/O.

The bitmap is a Bloom filter of the text's windows. It includes the texts that escapes hide, so the
record ``dead\u006cock`` sets the bits of ``deadlock`` too. If the hidden texts are uncertain, all
bits are set, and every search reads the row group.
"""

from collections.abc import Iterable
from math import ceil

import numpy as np
import pyarrow as pa
import stringzilla

from millstream_server.logs.line.folding import FOLDS_TO_ASCII
from millstream_server.sealing.index.decoding import BOUNDARY, UncertainTextError, decoded_texts
from millstream_server.sealing.index.layout import STRIPES, Bitmap
from millstream_server.sealing.index.windows import (
    Windows,
    bits_in_slice,
    count_hashes,
    distinct_windows,
    folded,
    hashes_of,
)

# About half of the bits are then set, and an ID of eight characters passes in 1.5 % of the row
# groups that lack it. Bitmaps that are a sixth smaller double this share. Readers accept any size.
_BITS_PER_HASH = 1.5
# Random text such as Base64 has a new window at every byte. Its bitmap fills up instead of growing.
_BITS_PER_TEXT_BYTE_MAX = 1
_WINDOWS_PER_STEP = 1 << 13
_ANY_TEXT = Bitmap(b"\xff" * STRIPES, has_escapes=True)


def build_bitmap(texts: Iterable[bytes | None]) -> Bitmap:
    """Return the bitmap for the values, keys, header names and header values of a row group."""
    present = list(filter(None, texts))
    data = BOUNDARY.join(present)
    text_bytes = len(data)
    try:
        decoded = decoded_texts(data)
    except UncertainTextError:
        return _ANY_TEXT
    has_escapes = bool(decoded)
    if not data.isascii():
        # Folding is slow, so it is limited to the texts that need it.
        others = BOUNDARY.join([text for text in present if not text.isascii()])
        has_escapes |= any(stringzilla.contains(others, each.encode()) for each in FOLDS_TO_ASCII)
        data = BOUNDARY.join([*filter(bytes.isascii, present), folded(others)])
    windows = distinct_windows(BOUNDARY.join([_without_repetitions(data), *map(folded, decoded)]))
    return Bitmap(_bits_for(windows, text_bytes), has_escapes)


def _without_repetitions(data: bytes) -> bytes:
    """Return a shorter text with the same windows. No window has a quote, so the data can be
    divided at the end of each JSON key. Most of these parts occur in many lines."""
    codes = np.frombuffer(data, np.uint8)
    is_cut = codes[:-1] == ord('"')
    is_cut &= codes[1:] == ord(":")
    cuts = np.flatnonzero(is_cut)
    if not len(cuts):
        return data
    bounds = np.concatenate([[0], cuts, [len(data)]])
    buffers = [None, pa.py_buffer(bounds), pa.py_buffer(data)]
    parts = pa.Array.from_buffers(pa.large_binary(), len(bounds) - 1, buffers).unique()
    # Only the first part begins without a quote, and it remains the first.
    _, ends, joined = parts.buffers()
    return bytes(joined[: np.frombuffer(ends, np.int64)[len(parts)]])


def _bits_for(windows: Windows, text_bytes: int) -> bytes:
    size_bits = min(_BITS_PER_HASH * count_hashes(windows), _BITS_PER_TEXT_BYTE_MAX * text_bytes)
    slice_bytes = max(1, ceil(size_bits / (8 * STRIPES)))
    is_set = np.zeros(8 * slice_bytes * STRIPES, np.bool_)
    for start in range(0, len(windows), _WINDOWS_PER_STEP):
        stripes, fractions = hashes_of(windows[start : start + _WINDOWS_PER_STEP])
        is_set[stripes * (8 * slice_bytes) + bits_in_slice(fractions, slice_bytes)] = True
    return np.packbits(is_set, bitorder="little").tobytes()
