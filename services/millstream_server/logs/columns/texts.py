"""Many texts in one buffer, which RE2 and NumPy can search.

The buffer has one byte, the *code*, for each character, so a position in it is also a position in
the joined texts. Latin-1 stands for itself. Any other character gets the code of a Latin-1
character of its class. For example, ``用户=5`` is searched as ``ªª=5``, in which the name still
consists of word characters. Each text is followed by a line feed.
"""

import re
from collections.abc import Iterable, Sequence
from functools import cached_property
from itertools import compress, groupby, pairwise, repeat
from operator import contains, ne
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import (
    Strings,
    flags_of,
    kernels,
    listed,
    slice_codes,
    string_array,
    strings_of,
)
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.coded_values import CodedValues
from millstream_server.logs.columns.lists import Objects, booleans_of, lengths_of, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.formats.text import COLOUR

Codes = NDArray[np.uint8]

_LATIN_1 = bytes(range(256)).decode("latin-1")
_WORD_CODE = ord("\N{FEMININE ORDINAL INDICATOR}")
_SPACE_CODE = ord("\N{NO-BREAK SPACE}")
_OTHER_CODE = ord("\N{CURRENCY SIGN}")
_BYTE_ORDER_MARK = "\ufeff"
_COLOUR_STARTS = ("\x1b", "#033")
#: The start of a text has 0 in place of these characters. Sealed files store such starts, so the
#: characters must never change.
ZEROED = "0123456789abcdef"
START_LENGTH = 40
# Fewer slices are created in less time than Arrow needs to start comparing them.
_CODED_SLICES_MIN = 128
_ZEROS = bytes.maketrans(ZEROED.encode(), b"0" * len(ZEROED))


class CharacterClass:
    """The codes that a regular expression for one character matches."""

    def __init__(self, pattern: str) -> None:
        self._table = bytes(bool(re.fullmatch(pattern, character)) for character in _LATIN_1)

    @property
    def regex(self) -> str:
        """The class in RE2's syntax, for a binary array of codes."""
        return class_regex(compress(range(256), self._table))

    def of(self, codes: Codes) -> Booleans:
        """Return which codes belong to the class."""
        return np.frombuffer(byte_kernels.translate(codes.data, self._table), bool)


class DistinctStarts(NamedTuple):
    """The first codes of some texts, with a 0 for each of the ``ZEROED`` characters."""

    #: For each text, an index in ``distinct``.
    indexes: Integers
    distinct: list[bytes]


class Texts:
    """Some texts. Each form of them is built on first use."""

    def __init__(self, items: Sequence[str]) -> None:
        self.items = items

    def __len__(self) -> int:
        return len(self.items)

    @property
    def objects(self) -> Objects:
        """A new array of the texts."""
        return objects_of(self.items, len(self))

    @cached_property
    def joined(self) -> str:
        """All texts, each followed by a line feed."""
        return "\n".join([*self.items, ""])

    @cached_property
    def bounds(self) -> Integers:
        """The position of each text in ``joined``, followed by the length of ``joined``."""
        bounds = np.zeros(len(self) + 1, np.intp)
        (lengths_of(self.items) + 1).cumsum(out=bounds[1:])
        return bounds

    @cached_property
    def codes(self) -> Codes:
        """The code of each character in ``joined``."""
        others = np.flatnonzero(~booleans_of(map(str.isascii, self.items)))
        if not len(others):
            return np.frombuffer(self.joined.encode("ascii"), np.uint8)
        # One wide character would make Python widen all the joined texts.
        wide = self.take(others)
        narrow = str(_codes_of(wide.joined).data, "latin-1")
        items = [*self.items, ""]
        spans = pairwise(wide.bounds.tolist())
        for index, (start, end) in zip(others.tolist(), spans, strict=True):
            items[index] = narrow[start : end - 1]
        return np.frombuffer("\n".join(items).encode("latin-1"), np.uint8)

    @cached_property
    def array(self) -> pa.Array:
        """The codes of each text and of its line feed."""
        return string_array(Strings(self.bounds, self.codes.data, None))

    @cached_property
    def starts(self) -> DistinctStarts:
        """How the texts begin. The start of a short text includes its line feed."""
        firsts = self.bounds[:-1]
        ends = np.minimum(firsts + START_LENGTH, self.bounds[1:])
        zeroed = memoryview(byte_kernels.translate(self.codes.data, _ZEROS))
        indexes, distinct = slice_codes(zeroed, firsts, ends)
        return DistinctStarts(indexes, listed(distinct, b""))

    def starting_with(self, characters: CharacterClass) -> Booleans:
        """Return the texts whose first character, or else whose line feed, is in a class."""
        return characters.of(self.codes[self.bounds[:-1]])

    def containing(self, parts: Iterable[str]) -> Booleans:
        """Return the texts that contain any of some parts, which must be ASCII."""
        found = np.zeros(len(self), bool)
        for part in parts if len(self) else ():
            if byte_kernels.find(self.codes.data, part.encode()) >= 0:
                found |= booleans_of(map(contains, self.items, repeat(part)))
        return found

    def take(self, indexes: Integers) -> "Texts":
        """Return some of the texts."""
        items = self.items
        return Texts([items[index] for index in indexes.tolist()])

    def slices(self, starts: Integers, ends: Integers) -> list[str]:
        """Return parts of the texts, given their positions in ``joined``."""
        indexes = self.indexes_at(starts)
        own_starts = starts - self.bounds[indexes]
        own_ends = own_starts + ends - starts
        items = self.items
        parts = zip(indexes.tolist(), own_starts.tolist(), own_ends.tolist(), strict=True)
        return [items[index][start:end] for index, start, end in parts]

    def coded_slices(self, starts: Integers, ends: Integers) -> CodedValues:
        """Like ``slices``, but equal parts usually share their text."""
        if len(starts) < _CODED_SLICES_MIN or (starts[1:] < ends[:-1]).any():
            return CodedValues.of_texts(np.arange(len(starts)), self.slices(starts, ends))
        numbers, distinct = slice_codes(self.codes.data, starts, ends)
        numbers = numbers.astype(np.intp)
        bounds, data, _ = strings_of(distinct)
        joined = str(data, "latin-1")
        texts = [joined[start:end] for start, end in pairwise(bounds.tolist())]
        if not joined.isascii():  # Different characters outside ASCII may have the same code.
            others = np.flatnonzero(~booleans_of(map(str.isascii, texts)).take(numbers))
            numbers[others] = len(texts) + np.arange(len(others))
            texts += self.slices(starts[others], ends[others])
        return CodedValues.of_texts(numbers, texts)

    def indexes_at(self, positions: Integers) -> Integers:
        """Return the index of the text at each position."""
        return self.bounds.searchsorted(positions, "right") - 1


def _codes_of(text: str) -> Codes:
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


def class_regex(codes: Iterable[int]) -> str:
    """Return the class of some codes in RE2's syntax."""
    by_distance = groupby(enumerate(sorted(codes)), lambda pair: pair[1] - pair[0])
    runs = [[code for _, code in run] for _, run in by_distance]
    return "[" + "".join(rf"\x{run[0]:02x}-\x{run[-1]:02x}" for run in runs) + "]"


def matching(array: pa.Array, pattern: str) -> Booleans:
    """Return the items in which RE2 finds a pattern. In a binary array, a byte is a character."""
    return flags_of(kernels().match_substring_regex(array, pattern))


def visible(items: Iterable[str]) -> tuple[Texts, Booleans]:
    """Return ``visible_text`` for each text, and which texts had colour codes."""
    texts = Texts(list(map(str.rstrip, items, repeat("\r\n"))))
    may_have_mark = texts.codes[texts.bounds[:-1]] == _OTHER_CODE
    candidates = np.flatnonzero(texts.containing(_COLOUR_STARTS) | may_have_mark)
    is_coloured = np.zeros(len(texts), bool)
    if not len(candidates):
        return texts, is_coloured
    own = texts.take(candidates).items
    plain = list(map(COLOUR.sub, repeat(""), own))
    is_coloured[candidates] = booleans_of(map(ne, plain, own))
    unmarked = map(str.removeprefix, plain, repeat(_BYTE_ORDER_MARK))
    changed = texts.objects
    changed[candidates] = objects_of(map(str.rstrip, unmarked, repeat("\r\n")), len(own))
    return Texts(changed.tolist()), is_coloured


def visible_texts(items: Objects) -> tuple[Objects, Booleans]:
    """Like ``visible``, for an array."""
    texts, is_coloured = visible(items.tolist())
    return texts.objects, is_coloured
