"""Takes the first step of generalizing for many messages, with the same results as ``zeroed``.

Every digit becomes 0, and every hexadecimal ID becomes eight zeros. An ID is a word of at least
eight hexadecimal digits, and takes in up to four further *groups* after hyphens. For example,
``cart 3f2a9c1e-77ab-4c01 has 12 items`` becomes ``cart 00000000 has 00 items``.

The messages lie in one buffer, in which each is followed by the byte ``END``.
"""

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import Strings, string_array, strings_of, taken
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import CharacterClass, Codes
from millstream_server.logs.patterns.generalizing import ID_GROUPS_MAX, ZEROED_ID, ZEROS

#: No text in UTF-8 has this byte.
END = b"\xff"
#: The bytes of a word, once its digits are zeros.
WORD = CharacterClass("[0A-Za-z]")
_HEX = CharacterClass("[0a-f]")
# A group has at least this many digits, and the first word of an ID twice as many.
_GROUP_LENGTH_MIN = 4
# The tests for an ID look this far beyond the last message.
_PADDING = END * 8


def zeroed_texts(messages: Sequence[str]) -> pa.Array:
    """Return ``zeroed`` for each message, followed by ``END``."""
    joined = _joined(messages)
    data = np.frombuffer(byte_kernels.translate(joined, ZEROS), np.uint8).copy()
    starts, ends = _ids_in(data)
    data[starts[:, np.newaxis] + np.arange(len(ZEROED_ID))] = ord("0")
    return divided(without_ranges(data[: -len(_PADDING)], starts + len(ZEROED_ID), ends))


def _joined(messages: Sequence[str]) -> bytes:
    """Return the messages in UTF-8, each with its ``END``, and the padding. They are joined as
    texts with a character for each byte, which is much faster than encoding each of them."""
    texts = [
        text if text.isascii() else text.encode("utf-8", "replace").decode("latin-1")
        for text in messages
    ]
    texts.append(_PADDING.decode("latin-1"))
    return END.decode("latin-1").join(texts).encode("latin-1")


def divided(data: Codes) -> pa.Array:
    """Return the texts in a buffer, each with its ``END``."""
    bounds = np.append(0, np.flatnonzero(data == ord(END)) + 1)
    return string_array(Strings(bounds, data.data, None))


def without_ranges(data: Codes, starts: Integers, ends: Integers) -> Codes:
    """Remove some ascending ranges of bytes."""
    if not len(starts):
        return data
    # Kept and removed pieces alternate.
    bounds = np.concatenate([[0], np.column_stack([starts, ends]).ravel(), [len(data)]])
    pieces = string_array(Strings(bounds, data.data, None))
    kept = strings_of(taken(pieces, np.arange(0, len(pieces), 2)))
    return np.frombuffer(kept.data, np.uint8, kept.bounds.item(-1))


def _ids_in(data: Codes) -> tuple[Integers, Integers]:
    """Return the starts and the ends of the hexadecimal IDs."""
    is_hex = _HEX.of(data)
    # These arrays show the positions at which two, four and eight hexadecimal digits begin.
    has_two = is_hex[:-1] & is_hex[1:]
    has_four = has_two[:-2] & has_two[2:]
    has_eight = has_four[:-4] & has_four[4:]
    has_eight[1:] &= ~is_hex[: len(has_eight) - 1]
    starts: Integers = np.flatnonzero(has_eight)
    # Before the first byte, the index -1 finds the padding.
    starts = starts[~WORD.of(data[starts - 1])]
    if not len(starts):
        return starts, starts
    run_ends = np.flatnonzero(has_four[:-1] > has_four[1:]) + _GROUP_LENGTH_MIN
    runs = run_ends.searchsorted(starts, "right")
    has_next_group = (data[run_ends] == ord("-")) & has_four[run_ends + 1]
    for _ in range(ID_GROUPS_MAX):
        runs += has_next_group[runs]
    ends = run_ends[runs]
    ends_word = ~WORD.of(data[ends])
    return _without_overlaps(starts[ends_word], ends[ends_word])


def _without_overlaps(starts: Integers, ends: Integers) -> tuple[Integers, Integers]:
    """Keep the ranges that a search from the left finds. The last group of a UUID, for example,
    would be an ID of its own."""
    # An additional element stands for the end of the search.
    is_found = np.ones(len(starts) + 1, bool)
    is_found[1:-1] = starts[1:] >= np.maximum.accumulate(ends)[:-1]
    following = starts.searchsorted(ends)
    latest = np.flatnonzero(is_found[:-1])
    while len(latest):
        latest = following[latest]
        latest = latest[~is_found[latest]]
        is_found[latest] = True
    return starts[is_found[:-1]], ends[is_found[:-1]]
