"""Many texts in one buffer, which RE2 and NumPy can search.

The buffer has one byte, the *code*, for each character, so a position in it is also a position in
the joined texts. Latin-1 stands for itself. Any other character gets the code of a Latin-1
character of its class. For example, ``用户=5`` is searched as ``ªª=5``, in which the name still
consists of word characters. Each text is followed by a line feed.
"""

import re
from collections.abc import Sequence
from functools import cached_property
from itertools import repeat

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import stringzilla
from numpy.typing import NDArray

from millstream_server.logs.columns.buffers import Strings, flags_of, string_array
from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects, containing, lengths_of, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.line.formats.text import COLOUR

Codes = NDArray[np.uint8]

_LATIN_1 = bytes(range(256)).decode("latin-1")
_WORD_CODE = ord("\N{FEMININE ORDINAL INDICATOR}")
_SPACE_CODE = ord("\N{NO-BREAK SPACE}")
_OTHER_CODE = ord("\N{CURRENCY SIGN}")
_BYTE_ORDER_MARK = "\ufeff"


class CharacterClass:
    """The codes that a regular expression for one character matches."""

    def __init__(self, pattern: str) -> None:
        self._table = bytes(bool(re.fullmatch(pattern, character)) for character in _LATIN_1)

    def of(self, codes: Codes) -> Mask:
        """Return which codes belong to the class."""
        return np.frombuffer(stringzilla.translate(codes.data, self._table), bool)


class Texts:
    """Some texts. Each form of them is built on first use."""

    def __init__(self, items: Sequence[str]) -> None:
        self.items = items

    def __len__(self) -> int:
        return len(self.items)

    @cached_property
    def joined(self) -> str:
        """All texts, each followed by a line feed."""
        return "\n".join([*self.items, ""])

    @cached_property
    def bounds(self) -> Integers:
        """The position of each text in ``joined``, followed by the length of ``joined``."""
        return np.append(0, np.cumsum(lengths_of(self.items) + 1))

    @cached_property
    def codes(self) -> Codes:
        """The code of each character in ``joined``."""
        return codes_of(self.joined)

    @cached_property
    def array(self) -> pa.Array:
        """The codes of each text and of its line feed."""
        return string_array(Strings(self.bounds, self.codes.data, None))

    def starting_with(self, characters: CharacterClass) -> Mask:
        """Return the texts whose first character, or else whose line feed, is in a class."""
        return characters.of(self.codes[self.bounds[:-1]])

    def take(self, indexes: Integers) -> "Texts":
        """Return some of the texts."""
        return Texts(list(map(self.items.__getitem__, indexes.tolist())))

    def slices(self, starts: Integers, ends: Integers) -> list[str]:
        """Return parts of ``joined``."""
        return list(map(self.joined.__getitem__, map(slice, starts.tolist(), ends.tolist())))

    def indexes_at(self, positions: Integers) -> Integers:
        """Return the index of the text at each position."""
        return self.bounds.searchsorted(positions, "right") - 1


def codes_of(text: str) -> Codes:
    """Return the code of each character."""
    try:
        return np.frombuffer(text.encode("latin-1"), np.uint8)
    except UnicodeEncodeError:
        points = np.frombuffer(text.encode("utf-32-le", "surrogatepass"), "<u4")
    codes = points.astype(np.uint8)
    positions = np.flatnonzero(points > 0xFF)
    distinct, indexes = np.unique(points[positions], return_inverse=True)
    codes[positions] = np.array([_class_code(chr(point)) for point in distinct.tolist()])[indexes]
    return codes


def _class_code(character: str) -> int:
    if character.isalnum():
        return _WORD_CODE
    return _SPACE_CODE if character.isspace() else _OTHER_CODE


def matching(array: pa.Array, pattern: str) -> Mask:
    """Return the items in which RE2 finds a pattern. In a binary array, a byte is a character."""
    return flags_of(pc.match_substring_regex(array, pattern))


def visible_texts(texts: Objects) -> tuple[Objects, Mask]:
    """Return ``visible_text`` for each text, and which texts had colour codes."""
    suspects = np.flatnonzero(containing(texts.tolist(), ("\x1b", "#033")))
    plain = texts.copy()
    plain[suspects] = objects_of(map(COLOUR.sub, repeat(""), texts[suspects]), len(suspects))
    is_coloured = np.zeros(len(texts), bool)
    is_coloured[suspects] = plain[suspects] != texts[suspects]
    unmarked = map(str.removeprefix, plain.tolist(), repeat(_BYTE_ORDER_MARK))
    return objects_of(map(str.rstrip, unmarked, repeat("\r\n")), len(texts)), is_coloured
