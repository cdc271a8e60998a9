"""Divides text into *windows* of six bytes, and assigns bits of a bitmap to each window.

A text can only be in a row group that has all of the text's windows. Shorter windows would not help
to find IDs, because a row group has most hexadecimal strings of up to four digits.

For example, ``Timeout`` has the windows ``timeou`` and ``imeout``, and ``disk`` has none, so the
index cannot rule it out.

IDs and times account for most distinct windows, so a bitmap that would be too large is *thinned*:
such windows set only some of their bits. A trace ID has so many windows that it is still ruled out.
Words and IP addresses have few windows, and keep all their bits.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.formats.folding import FOLDS_TO_ASCII, fold
from millstream_server.sealing.index.layout import STRIPES

#: A fingerprint of each window. Its lowest bit is set if the window has no digit.
Fingerprints = NDArray[np.uint32]

# The kinds of windows: without a digit, like ``0.113.``, like ``7f3a9c``, and like ``id=502``.
_WORD, _NUMBER, _ID, _MIXED = range(4)
_KINDS = (_WORD, _NUMBER, _ID, _MIXED)
_NO_WINDOW = len(_KINDS)
#: For each degree of thinning and each kind, the number of bits that four windows set. A window
#: sets a subset of its bits at any lower degree. Stored bitmaps refer to these rows.
_QUARTER_BITS = np.array(
    [
        (16, 8, 8, 8),
        (16, 8, 8, 6),
        (16, 8, 8, 4),
        (16, 8, 7, 4),
        (16, 8, 6, 4),
        (16, 8, 5, 4),
        (16, 8, 4, 4),
        (16, 8, 4, 3),
        (16, 8, 4, 2),
    ]
)
THINNINGS = range(len(_QUARTER_BITS))

WINDOW_BYTES = 6
# No window has a character that JSON must escape, so wrapping a line in JSON keeps its windows.
# The question mark also stands for invalid UTF-8 and for lone surrogates.
SEPARATORS = bytes(range(0x20)) + b'"\\?'
# A separator becomes zero, and only digits have the highest bit. Some bytes share a code, which can
# only add candidates.
_CODES = bytes(
    0 if byte in SEPARATORS else byte | 0x80 if byte in b"0123456789" else max(1, byte & 0x7F)
    for byte in bytes(range(256)).lower()
)
# Flags for the classes of bytes. Those of a window's bytes determine its kind.
_DIGIT, _LETTER, _DOT, _OTHER, _SEPARATOR = 1, 2, 4, 8, 16
# Windows are read as eight bytes. A factor that ends in 16 zero bits drops the last two of them.
_FINGERPRINT_FACTOR = np.uint64(0x9E37_79B9_7F4B_0000)
# Each factor gives one bit of a window.
_FACTORS = np.array([0x85EB_CA6B, 0xC2B2_AE35, 0x27D4_EB2F, 0x1656_67B1], np.uint32)
# The arrays for a piece of this size fit into a processor's cache.
_PIECE_BYTES = 1 << 16


def _byte_class(byte: bytes) -> int:
    if byte in SEPARATORS:
        return _SEPARATOR
    if byte.isdigit():
        return _DIGIT
    if byte.isalpha():
        return _LETTER
    return _DOT if byte == b"." else _OTHER


def _kind(classes: int) -> int:
    if classes & _SEPARATOR:
        return _NO_WINDOW
    if not classes & _DIGIT:
        return _WORD
    if classes in (_DIGIT, _DIGIT | _DOT):
        return _NUMBER
    return _ID if classes == _DIGIT | _LETTER else _MIXED


_BYTE_CLASSES = bytes(_byte_class(bytes([byte])) for byte in range(256))
_KIND_OF_CLASSES = bytes(map(_kind, range(256)))


class Windows(NamedTuple):
    """Some windows, which may be of different kinds."""

    fingerprints: Fingerprints
    kinds: NDArray[np.uint8]

    def take(self, chosen: slice | NDArray[np.bool_]) -> "Windows":
        """Return some of the windows."""
        return Windows(self.fingerprints[chosen], self.kinds[chosen])


class Hashes(NamedTuple):
    """The bits of some windows, for a bitmap of any size."""

    stripes: NDArray[np.int64]
    #: The position of each bit in its slice, as a fraction of 2**32.
    fractions: NDArray[np.int64]


def folded(data: bytes) -> bytes:
    """Return data that may not be ASCII or even UTF-8 without its letter case."""
    return fold(data.decode("utf-8", "replace")).replace("\ufffd", "?").encode()


def may_fold_to_ascii(data: bytes) -> bool:
    """True if folding may give ASCII letters that the data does not spell in any letter case."""
    spellings = map(str.encode, FOLDS_TO_ASCII)
    return not data.isascii() and any(byte_kernels.contains(data, each) for each in spellings)


def windows_in(data: bytes) -> Windows:
    """Return the windows of ASCII or folded data, in order."""
    windows = _at_every_byte(data)
    return windows.take(windows.kinds != _NO_WINDOW)


def _at_every_byte(data: bytes) -> Windows:
    """Return the window that begins at each byte, including those with a separator."""
    if len(data) < WINDOW_BYTES:
        return Windows(np.empty(0, np.uint32), np.empty(0, np.uint8))
    classes = np.frombuffer(byte_kernels.translate(data, _BYTE_CLASSES), np.uint8)
    pairs = classes[:-1] | classes[1:]
    classes = pairs[:-4] | pairs[2:-2] | pairs[4:]
    kinds = np.frombuffer(byte_kernels.translate(classes.tobytes(), _KIND_OF_CLASSES), np.uint8)
    codes = byte_kernels.translate(data + b"\0\0", _CODES)
    numbers = np.ndarray(len(kinds), "<u8", codes, strides=(1,)).copy()
    numbers *= _FINGERPRINT_FACTOR
    fingerprints = numbers.view("<u4")[1::2].copy()
    fingerprints &= 0xFFFF_FFFE
    fingerprints |= kinds == _WORD
    return Windows(fingerprints, kinds)


def distinct_windows(data: bytes) -> list[Fingerprints]:
    """Return each window of ASCII or folded data once, by kind."""
    pieces = [[np.empty(0, np.uint32)] for _ in _KINDS]
    for start in range(0, len(data), _PIECE_BYTES):
        fingerprints, kinds = _at_every_byte(data[start : start + _PIECE_BYTES + WINDOW_BYTES - 1])
        for kind in _KINDS:
            pieces[kind].append(fingerprints[kinds == kind])
    return [_distinct(np.concatenate(own)) for own in pieces]


def _distinct(fingerprints: Fingerprints) -> Fingerprints:
    """This is several times faster than ``numpy.unique``, which uses a hash table."""
    fingerprints.sort()
    later = fingerprints[1:]
    return np.concatenate([fingerprints[:1], later.compress(later != fingerprints[:-1])])


def count_hashes(by_kind: Sequence[Fingerprints], thinning: int) -> int:
    """Estimate the number of bits that the result of ``distinct_windows`` sets."""
    return int(_QUARTER_BITS[thinning] @ list(map(len, by_kind))) // 4


def thinned_hashes(fingerprints: Fingerprints, kind: int, thinning: int) -> Iterator[Hashes]:
    """Yield the bits that windows of one kind set."""
    quarter_bits = _QUARTER_BITS[thinning, kind]
    for number in range(-(-quarter_bits // 4)):
        if quarter_bits < 4 * (number + 1):
            fingerprints = fingerprints.compress(_rank(fingerprints, number) < quarter_bits)
        yield _hashes(fingerprints, number)


def all_hashes(windows: Windows) -> tuple[Hashes, NDArray[np.int64]]:
    """Return every bit of some windows, and for each the number of ``THINNINGS`` that set it."""
    numbers = np.arange(len(_FACTORS))[:, np.newaxis]
    is_set = _rank(windows.fingerprints, numbers) < _QUARTER_BITS[:, np.newaxis, windows.kinds]
    thinning_counts = is_set.sum(axis=0)
    used_numbers, used_windows = thinning_counts.nonzero()
    hashes = _hashes(windows.fingerprints[used_windows], used_numbers)
    return hashes, thinning_counts[used_numbers, used_windows]


def _rank(fingerprints: Fingerprints, number: int | NDArray[np.int64]) -> NDArray[np.int64]:
    """A window sets its bit with this number if the result is below its ``_QUARTER_BITS``."""
    ranks: NDArray[np.int64] = (fingerprints >> 1 & 3).astype(np.int64) + 4 * number
    return ranks


def _hashes(fingerprints: Fingerprints, number: int | NDArray[np.int64]) -> Hashes:
    stripes = fingerprints // (2**32 // STRIPES)
    fractions = (fingerprints ^ (fingerprints >> 15)) * _FACTORS[number]
    return Hashes(stripes.astype(np.int64), fractions.astype(np.int64))


def bits_in_slice(
    fractions: NDArray[np.int64], slice_bytes: int | NDArray[np.int64]
) -> NDArray[np.int64]:
    """Return the positions of bits in a slice. Bit 0 is the lowest bit of the first byte."""
    return (fractions * (8 * slice_bytes)) >> 32
