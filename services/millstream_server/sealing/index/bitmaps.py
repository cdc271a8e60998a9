r"""Builds the bitmap of a row group from its raw and its decoded text. No I/O.

The bitmap is a Bloom filter of the text's windows. It includes the texts that escapes hide, so the
record ``dead\u006cock`` sets the bits of ``deadlock`` too. The vocabulary is built from the same
text. If the hidden texts of a zone are uncertain, every search reads that zone.
"""

from collections.abc import Iterable, Sequence
from itertools import filterfalse, pairwise
from math import ceil
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import listed, slice_codes
from millstream_server.logs.fields.bulk.hidden_texts import (
    BOUNDARY,
    UncertainTextError,
    decoded_texts,
)
from millstream_server.sealing.index.layout import STRIPES, Bitmap
from millstream_server.sealing.index.places import ENVELOPES, Zones
from millstream_server.sealing.index.vocabulary import build_vocabulary
from millstream_server.sealing.index.windows import (
    THINNINGS,
    WINDOW_BYTES,
    Fingerprints,
    bits_in_slice,
    count_hashes,
    distinct_windows,
    folded,
    may_fold_to_ascii,
    thinned_hashes,
)

# About half of the bits are then set, and an ID of eight characters passes in 1.5 % of the row
# groups that lack it. Bitmaps that are a sixth smaller double this share. Readers accept any size.
_BITS_PER_HASH = 1.5
# Random text such as Base64 has a new window at every byte. Its bitmap fills up instead of growing.
_BITS_PER_TEXT_BYTE_MAX = 1
# A bitmap is thinned until it is within these shares of the text and of the compressed values. At
# one bit per window, the ID of eight characters passes in 12 %, and a trace ID still in none.
_SHARE_OF_TEXT_MAX = 1 / 40
_SHARE_OF_COMPRESSED_MAX = 1 / 5
_THINNED_BYTES_MIN = 8 * 1024
# Removing repeated phrases saves time only if the values compress at least this well.
_REPETITIVE_RATIO_MIN = 10
_PHRASE_BYTES_MIN = 16
_WINDOWS_PER_STEP = 1 << 13


class _PlaceText(NamedTuple):
    """The raw and hidden texts of a place. They are ASCII or folded."""

    data: bytes = b""
    raw_bytes: int = 0
    has_escapes: bool = True


def build_bitmap(
    texts: Sequence[bytes | None], compressed_bytes: int, page_bounds: Sequence[int]
) -> Bitmap:
    """Return the bitmap for the values, keys, header names and header values of a row group.

    ``compressed_bytes`` is the stored size of its values. ``page_bounds`` divides the values, which
    come first.
    """
    places = {}
    uncertain_places = 0
    for place, own_texts in _by_place(texts, page_bounds).items():
        try:
            places[place] = _place_text(own_texts)
        except UncertainTextError:
            places[place] = _PlaceText()
            uncertain_places |= place
    by_place = {place: text.data for place, text in places.items()}
    data = BOUNDARY.join(by_place.values())
    text_bytes = sum(text.raw_bytes for text in places.values())
    if text_bytes >= _REPETITIVE_RATIO_MIN * compressed_bytes:
        data = _without_repeated_phrases(data)
    else:
        data = _without_repeated_members(data)
    windows = distinct_windows(data)
    thinning = _thinning_for(windows, text_bytes, compressed_bytes)
    return Bitmap(
        _bits_for(windows, thinning, text_bytes),
        any(text.has_escapes for text in places.values()),
        thinning,
        build_vocabulary(by_place),
        uncertain_places,
    )


def _by_place(
    texts: Sequence[bytes | None], page_bounds: Sequence[int]
) -> dict[int, Sequence[bytes | None]]:
    bounds = Zones(page_bounds).bounds
    zones = {1 << zone: texts[start:end] for zone, (start, end) in enumerate(pairwise(bounds))}
    return {**zones, ENVELOPES: texts[bounds[-1] :]}


def _place_text(texts: Iterable[bytes | None]) -> _PlaceText:
    """Raises UncertainTextError."""
    present = list(filter(None, texts))
    data = BOUNDARY.join(present)
    raw_bytes = len(data)
    decoded = decoded_texts(data)
    has_escapes = bool(decoded)
    if not data.isascii():
        # Folding is slow, so it is limited to the texts that need it.
        non_ascii: Iterable[bytes] = filterfalse(bytes.isascii, present)
        others = BOUNDARY.join(non_ascii)
        has_escapes |= may_fold_to_ascii(others)
        data = BOUNDARY.join([*filter(bytes.isascii, present), folded(others)])
    return _PlaceText(BOUNDARY.join([data, *map(folded, decoded)]), raw_bytes, has_escapes)


def _without_repeated_phrases(data: bytes) -> bytes:
    """Return a text with the same windows, which has each phrase and each gap between phrases once.
    A *phrase* is a long run of digits, or of other bytes. A gap includes the ends of the phrases
    beside it, so that the windows across their borders remain."""
    is_digit = np.frombuffer(data, np.uint8) - np.uint8(ord("0")) < 10
    borders = np.flatnonzero(is_digit[:-1] != is_digit[1:]) + 1
    long_runs = np.flatnonzero(np.diff(borders) >= _PHRASE_BYTES_MIN)
    starts = borders[long_runs]
    ends = borders[long_runs + 1]
    _, phrases = slice_codes(memoryview(data), starts, ends)
    overlap = WINDOW_BYTES - 1
    gap_starts = np.append(0, ends - overlap)
    gap_ends = np.append(starts + overlap, len(data))
    _, gaps = slice_codes(memoryview(data), gap_starts, gap_ends)
    return b'"'.join([*listed(phrases, b""), *listed(gaps, b"")])


def _without_repeated_members(data: bytes) -> bytes:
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


def _thinning_for(windows: Sequence[Fingerprints], text_bytes: int, compressed_bytes: int) -> int:
    """Return the least thinning with which the bitmap is small enough, or else the most."""
    bytes_max = min(_SHARE_OF_TEXT_MAX * text_bytes, _SHARE_OF_COMPRESSED_MAX * compressed_bytes)
    for thinning in THINNINGS:
        size_bytes = _BITS_PER_HASH * count_hashes(windows, thinning) / 8
        if size_bytes <= max(bytes_max, _THINNED_BYTES_MIN):
            return thinning
    return THINNINGS[-1]


def _bits_for(windows: Sequence[Fingerprints], thinning: int, text_bytes: int) -> bytes:
    size_bits = _BITS_PER_HASH * count_hashes(windows, thinning)
    size_bits = min(size_bits, _BITS_PER_TEXT_BYTE_MAX * text_bytes)
    slice_bytes = max(1, ceil(size_bits / (8 * STRIPES)))
    is_set = np.zeros(8 * slice_bytes * STRIPES, np.bool_)
    for kind, fingerprints in enumerate(windows):
        for start in range(0, len(fingerprints), _WINDOWS_PER_STEP):
            some = fingerprints[start : start + _WINDOWS_PER_STEP]
            for stripes, fractions in thinned_hashes(some, kind, thinning):
                is_set[stripes * (8 * slice_bytes) + bits_in_slice(fractions, slice_bytes)] = True
    return np.packbits(is_set, bitorder="little").tobytes()
