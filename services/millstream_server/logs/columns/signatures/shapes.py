"""Reduces many messages to their *shapes*. ``masked`` gives one result for all of the same shape.

A shape begins as the result of the first step of masking, in which digits and hexadecimal IDs are
zeros. Each word that still has a digit then shrinks to one sign for its kind. For example,
``paid 12.50 in 7ms at web3`` has the shape ``paid 0.0 in 1 at 2``, as has ``paid 9.99 in 120ms at
db12``. A *word* is a run of ASCII letters and digits.

Such a word ends up as a wildcard. Before that, the rules of masking usually ask only whether it
begins with a digit, as a port does, and whether it is a number, which a unit may follow.
``_NEEDS_WORDS`` finds every message in which a rule may ask more. Those messages keep their words.
"""

from collections.abc import Sequence
from itertools import repeat

import numpy as np

from millstream_server.logs.columns.buffers import Strings, string_array
from millstream_server.logs.columns.lists import lengths_of
from millstream_server.logs.columns.parsing.members.entries import numbered
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import CharacterClass, Codes, matching
from millstream_server.logs.patterns.masking import (
    HEX_ID,
    MONTHS,
    QUOTED_LENGTH_MAX,
    REASON_ENDINGS,
    WHOLE_BYTES_MAX,
    ZEROED_ID,
    ZEROS,
)

# Masking reads a wildcard as a number, and any run of spaces or unprintable characters as a space.
_NEEDS_WORDS = "|".join(
    (
        # The parts of an IPv6 address have at most four hexadecimal digits.
        r":[0a-fA-F<*>]*:[0a-fA-F<*>]*:",
        # The day between a weekday and a month has at most two digits.
        rf"[0>][^!-~]+(?:{MONTHS})[^!-~]+[0<]",
        # The length of a quotation is limited.
        rf"""["'][^"']{{{QUOTED_LENGTH_MAX + 1},}}["']""",
        # Removing the query of a request can join two quotations.
        r"""\?[^ "]*'""",
        # Removing the protocol of a request joins its path with the text that follows.
        r"HTTP/[0.<*>]+[A-Za-z:]",
        # A word that names a reason or an outcome protects a quotation.
        rf"0[A-Za-z]*(?:{REASON_ENDINGS}|Error|Exception)",
    )
)
_WORD = CharacterClass("[0A-Za-z]")
# The signs are digits, because the first step leaves no other digit than 0.
_NUMBER = ord("0")
_DIGIT_FIRST = ord("1")
_LETTER_FIRST = ord("2")
_WITH_WORDS = b"3"
# No text in UTF-8 has this byte.
_END = b"\xff"


def shapes_of(messages: Sequence[str]) -> tuple[Integers, list[bytes]]:
    """Return the index of each message's shape, and the shapes, of which some may be equal."""
    encoded = map(str.encode, messages, repeat("utf-8"), repeat("replace"))
    codes, zeroed = numbered(map(bytes.translate, encoded, repeat(ZEROS)), len(messages))
    data = HEX_ID.sub(ZEROED_ID, _END.join([*zeroed, b""]))
    texts = data.split(_END)[:-1]
    sizes = lengths_of(texts)
    array = string_array(Strings(np.append(0, np.cumsum(sizes + 1)), memoryview(data), None))
    needs_words = matching(array, _NEEDS_WORDS) | (sizes > WHOLE_BYTES_MAX)
    shapes = _with_signs(np.frombuffer(data, np.uint8)).tobytes().split(_END)[:-1]
    for index in np.flatnonzero(needs_words).tolist():
        shapes[index] = _WITH_WORDS + texts[index]
    return codes, shapes


def _with_signs(data: Codes) -> Codes:
    """Replace each word that has a digit with the sign for its kind. ``data`` ends in no word."""
    is_word = _WORD.of(data)
    borders = np.flatnonzero(np.diff(is_word, prepend=False))
    if not len(borders):
        return data
    is_digit = data == _NUMBER
    # These sums cover each word and the gap after it.
    digit_counts = np.add.reduceat(is_digit, borders[::2], dtype=np.int32)
    valued = np.flatnonzero(digit_counts)
    starts = borders[::2][valued]
    ends = borders[1::2][valued]
    mixed_signs = np.where(is_digit[starts], _DIGIT_FIRST, _LETTER_FIRST)
    signed = data.copy()
    signed[starts] = np.where(digit_counts[valued] == ends - starts, _NUMBER, mixed_signs)
    # Kept and dropped pieces alternate. A kept piece ends after the first byte of such a word.
    cuts = np.column_stack([starts + 1, ends]).ravel()
    sizes = np.diff(cuts, prepend=0, append=len(data))
    kept: Codes = signed[(np.arange(len(sizes)) % 2 == 0).repeat(sizes)]
    return kept
