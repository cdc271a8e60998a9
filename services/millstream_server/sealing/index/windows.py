"""Divides text into *windows* of six bytes, and assigns bits of a bitmap to each window.

A text can only be in a row group that has all of the text's windows. Shorter windows would not help
to find IDs, because a row group has most hexadecimal strings of up to four digits.

For example, ``Timeout`` has the windows ``timeou`` and ``imeout``, and ``disk`` has none, so the
index cannot rule it out.
"""

from typing import NamedTuple

import numpy as np
import stringzilla
from numpy.typing import NDArray

from millstream_server.logs.line.folding import fold
from millstream_server.sealing.index.layout import STRIPES

#: A fingerprint of each window. Its lowest bit is set if the window has no digit.
Windows = NDArray[np.uint32]

_WINDOW_BYTES = 6
# No window has a character that JSON must escape, so wrapping a line in JSON keeps its windows.
# The question mark also stands for invalid UTF-8 and for lone surrogates.
_SEPARATORS = bytes(range(0x20)) + b'"\\?'
# A separator becomes zero, and only digits have the highest bit. Some bytes share a code, which can
# only add candidates.
_CODES = bytes(
    0 if byte in _SEPARATORS else byte | 0x80 if byte in b"0123456789" else max(1, byte & 0x7F)
    for byte in bytes(range(256)).lower()
)
_DIGIT_BITS = np.uint64(0x8080_8080_8080)
# Windows are read as eight bytes. A factor that ends in 16 zero bits drops the last two of them.
_FINGERPRINT_FACTOR = np.uint64(0x9E37_79B9_7F4B_0000)
# IDs and numbers account for most distinct windows, so more bits for words cost little space.
_FACTORS = (0x85EB_CA6B, 0xC2B2_AE35)
_WORD_FACTORS = (0x27D4_EB2F, 0x1656_67B1)
# The arrays for a piece of this size fit into a processor's cache.
_PIECE_BYTES = 1 << 16


class Hashes(NamedTuple):
    """The bits of some windows, for a bitmap of any size."""

    stripes: NDArray[np.int64]
    #: The position of each bit in its slice, as a fraction of 2**32.
    fractions: NDArray[np.int64]


def folded(data: bytes) -> bytes:
    """Return data that may not be ASCII or even UTF-8 without its letter case."""
    return fold(data.decode("utf-8", "replace")).replace("\ufffd", "?").encode()


def windows_in(data: bytes) -> Windows:
    """Return the windows of ASCII or folded data, in order."""
    if len(data) < _WINDOW_BYTES:
        return np.empty(0, np.uint32)
    codes = stringzilla.translate(data + b"\0\0", _CODES)
    is_text = np.frombuffer(codes, np.uint8, len(data)) != 0
    is_pair = is_text[:-1] & is_text[1:]
    is_window = is_pair[:-4] & is_pair[2:-2] & is_pair[4:]
    numbers: NDArray[np.uint64] = np.ndarray(len(is_window), "<u8", codes, strides=(1,))[is_window]
    is_word = (numbers & _DIGIT_BITS) == 0
    numbers *= _FINGERPRINT_FACTOR
    numbers >>= 33
    windows = numbers.astype(np.uint32)
    windows <<= 1
    windows |= is_word
    return windows


def distinct_windows(data: bytes) -> Windows:
    """Return each window of ASCII or folded data once."""
    windows = np.empty(len(data), np.uint32)
    count = 0
    for start in range(0, len(data), _PIECE_BYTES):
        piece = windows_in(data[start : start + _PIECE_BYTES + _WINDOW_BYTES - 1])
        windows[count : count + len(piece)] = piece
        count += len(piece)
    # This is several times faster than numpy.unique, which uses a hash table.
    windows = windows[:count]
    windows.sort()
    return np.concatenate([windows[:1], windows[1:].compress(windows[1:] != windows[:-1])])


def hashes_of(windows: Windows) -> Hashes:
    """Return two bits for each window that has a digit, and four for any other."""
    stripes = []
    fractions = []
    for selected, factors in ((windows, _FACTORS), (windows[windows & 1 == 1], _WORD_FACTORS)):
        mixed = selected ^ (selected >> 15)
        stripes += [selected // (2**32 // STRIPES)] * len(factors)
        fractions += [mixed * factor for factor in factors]
    return Hashes(
        np.concatenate(stripes, dtype=np.int64), np.concatenate(fractions, dtype=np.int64)
    )


def count_hashes(windows: Windows) -> int:
    """Return the number of bits that ``hashes_of`` returns."""
    return len(_FACTORS) * len(windows) + len(_WORD_FACTORS) * int(np.count_nonzero(windows & 1))


def bits_in_slice(
    fractions: NDArray[np.int64], slice_bytes: int | NDArray[np.int64]
) -> NDArray[np.int64]:
    """Return the positions of bits in a slice. Bit 0 is the lowest bit of the first byte."""
    return (fractions * (8 * slice_bytes)) >> 32
