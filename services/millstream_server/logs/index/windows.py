"""Divides text into *windows* of six bytes, and assigns bits of a bitmap to each window.

A text can only be in a row group that has all of the text's windows. Shorter windows would not help
to find IDs, because a row group has most hexadecimal strings of up to four digits.
"""

from typing import NamedTuple

import numpy as np
import stringzilla
from numpy.typing import NDArray

from millstream_server.logs.index.layout import STRIPES
from millstream_server.logs.line.folding import fold

WINDOW_BYTES = 6
#: Each window is in the upper six bytes of a number.
Windows = NDArray[np.uint64]

# No window has a character that JSON must escape, so wrapping a line in JSON keeps its windows.
# The question mark also stands for invalid UTF-8 and for lone surrogates.
_SEPARATORS = bytes(range(0x20)) + b'"\\?'
_NORMALIZED = bytes(0 if byte in _SEPARATORS else byte for byte in range(256)).lower()
_IS_DIGIT = bytes(byte in b"0123456789" for byte in range(256))
_NOT_ASCII = np.uint64(0x8080_8080_8080_8080)
_GOLDEN_RATIO = np.uint64(0x9E37_79B9_7F4A_7C15)
_MIXER = np.uint64(0xBF58_476D_1CE4_E5B9)
# The arrays for a piece, and the table of recent windows, fit into a processor's cache.
_PIECE_BYTES = 1 << 16
_RECENT_BITS = 15


class Hashes(NamedTuple):
    """The bits of some windows, for a bitmap of any size."""

    stripes: NDArray[np.int64]
    #: The position of each bit in its slice, as a fraction of 2**24.
    fractions: NDArray[np.int64]


def folded(data: bytes) -> bytes:
    """Return data that may not be ASCII or even UTF-8 without its letter case."""
    return fold(data.decode("utf-8", "replace")).replace("\ufffd", "?").encode()


def windows_in(data: bytes) -> Windows:
    """Return the windows of ASCII or folded data, in order."""
    if len(data) < WINDOW_BYTES:
        return np.empty(0, np.uint64)
    padded = stringzilla.translate(data + b"\0\0", _NORMALIZED)
    is_text = np.frombuffer(padded, np.uint8, len(data)) != 0
    is_pair = is_text[:-1] & is_text[1:]
    is_window = is_pair[:-4] & is_pair[2:-2] & is_pair[4:]
    windows: Windows = np.ndarray(len(is_window), "<u8", padded, strides=(1,))[is_window]
    windows <<= 16
    return windows


def distinct_windows(data: bytes) -> Windows:
    """Return each window of ASCII or folded data once."""
    # Most windows of a log repeat recent ones, and dropping those is cheaper than sorting them.
    recent = np.zeros(1 << _RECENT_BITS, np.uint64)
    pieces = [np.zeros(1, np.uint64)]
    for start in range(0, len(data), _PIECE_BYTES):
        windows = windows_in(data[start : start + _PIECE_BYTES + WINDOW_BYTES - 1])
        windows = windows[recent.take(_slots(windows), mode="wrap") != windows]
        recent[_slots(windows)] = windows
        pieces.append(windows)
    windows = np.concatenate(pieces)
    windows.sort()
    distinct: Windows = windows[1:][windows[1:] != windows[:-1]]
    return distinct


def only_ascii(windows: Windows) -> Windows:
    """Return the windows that do not depend on the version of Unicode."""
    selected: Windows = windows[windows & _NOT_ASCII == 0]
    return selected


def hashes_of(windows: Windows) -> Hashes:
    """Return two bits for each window that has a digit, and four for any other.

    IDs and numbers account for most distinct windows, so more bits for words cost little space.
    """
    first = _mixed(windows >> 16)
    stripes = (first >> 48).view(np.int64) & (STRIPES - 1)
    is_word = _lack_digits(windows)
    hashes = np.concatenate([first, _mixed(first[is_word])]).view(np.int64)
    fractions = np.concatenate([hashes, hashes >> 24])
    fractions &= 0xFF_FFFF
    return Hashes(np.concatenate([stripes, stripes[is_word]] * 2), fractions)


def count_hashes(windows: Windows) -> int:
    """Return the number of bits that ``hashes_of`` returns."""
    return 2 * (len(windows) + int(np.count_nonzero(_lack_digits(windows))))


def bits_in_slice(
    fractions: NDArray[np.int64], slice_bytes: int | NDArray[np.int64]
) -> NDArray[np.int64]:
    """Return the positions of bits in a slice. Bit 0 is the lowest bit of the first byte."""
    return (fractions * (8 * slice_bytes)) >> 24


def _lack_digits(windows: Windows) -> NDArray[np.bool_]:
    digits = np.frombuffer(stringzilla.translate(windows.tobytes(), _IS_DIGIT), np.uint64)
    return ~digits.astype(np.bool_)


def _slots(windows: Windows) -> NDArray[np.int64]:
    slots = windows * _GOLDEN_RATIO
    slots >>= 64 - _RECENT_BITS
    return slots.view(np.int64)


def _mixed(numbers: NDArray[np.uint64]) -> NDArray[np.uint64]:
    mixed = numbers * _GOLDEN_RATIO
    mixed ^= mixed >> 32
    mixed *= _MIXER
    mixed ^= mixed >> 32
    return mixed
