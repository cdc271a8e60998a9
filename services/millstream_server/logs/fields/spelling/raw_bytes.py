"""Converts stored bytes to the two forms in which the prefilter searches, and finds literals.

*Lowered* data has its ASCII letters in lower case, and *zeroed* data also has ``0`` for each digit.
For example, ``E0131 Cart.go:42`` becomes ``e0131 cart.go:42`` and ``e0000 cart.go:00``. Both forms
keep every byte at its position.

StringZilla's vectorized functions are six to nine times faster than those of ``bytes``, and at
least ten times faster than a regular expression.
"""

import re

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.formats.folding import FOLDS_TO_ASCII

Data = bytes | memoryview

#: In lowered data, this begins both a JSON escape and each character that folds to ASCII. One pass
#: therefore finds them all. Literals are lowered too, so merging bytes can only add candidates.
UNICODE_ESCAPE = b"\\u"
_MERGED = {
    byte: merged
    for character in FOLDS_TO_ASCII
    for byte, merged in zip(character.encode(), UNICODE_ESCAPE, strict=False)
}
_LOWERED = bytes(_MERGED.get(byte, byte) for byte in range(256)).lower()
_ZEROED = _LOWERED.translate(bytes.maketrans(b"123456789", b"0" * 9))


def lower(data: Data) -> bytes:
    """Return data with its ASCII letters in lower case, and ``UNICODE_ESCAPE`` merged."""
    lowered: bytes = byte_kernels.translate(data, _LOWERED)
    return lowered


def zero_digits(data: Data) -> bytes:
    """Return lowered data with a zero in place of each digit."""
    zeroed: bytes = byte_kernels.translate(data, _ZEROED)
    return zeroed


def occurrences(
    data: Data, literal: bytes, count_max: int, skipped: re.Pattern[bytes] | None = None
) -> list[int] | None:
    """Return the positions of a literal, or None if there are more than ``count_max``. Where
    ``skipped`` matches at a position, the search continues after the match."""
    positions = []
    position = -1
    while (position := byte_kernels.find(data, literal, position + 1)) >= 0:
        if skipped and (found := skipped.match(data, position)):
            position = found.end() - 1
            continue
        positions.append(position)
        if len(positions) > count_max:
            return None
    return positions
