r"""The values of many records as they are spelled, which often decide a term without parsing.

Every text that the parser finds in a value is a part of that value, unless an *escape* changed it.
So a line in which RE2 finds no ``disk`` cannot match ``disk``, except for lines such as these::

    d\u0069sk                      a JSON escape
    di\u001b[0msk                  an escaped colour code
    "MESSAGE":[100,105,115,107]    journald's array of bytes

Docker ends every line with ``\n``, so an escape counts only if a match can contain its character.
Every backslash is taken as the start of an escape, which also covers JSON within JSON. The
prefilter applies the same idea to single positions, which is faster when few lines match.
"""

import re
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.columns.text_tests import escaped
from millstream_server.logs.fields.parsing.keys import BYTES_KEY
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.text import COLOUR

_SHORT_ESCAPES = dict(zip(b'"\\/]bfnrt', '"\\/]\b\f\n\r\t', strict=True))
_HEXADECIMAL = re.compile(rb"[0-9a-fA-F]{4}")
# These characters can form another escape. A surrogate is only half of a character.
_FORMS_ESCAPES = re.compile(r"[0-9A-Za-z\\#:\[\x1b\ud800-\udfff]")
_ESCAPED_COLOUR = COLOUR.pattern.replace(r"\x1b|#033", r"\\u001[bB]")
_BYTES_ARRAY = rf'{BYTES_KEY}[\\"][\\"\s\w]*:[\\\s\w]*\['
# The parts of a text that no encoder needs to escape.
_PLAIN = re.compile(r"[ !#-.0-\[\]-~]+")
_BYTE_ORDER_MARK_START = b"\xef"


class _Escapes(NamedTuple):
    """The escapes in some texts."""

    positions: Integers
    #: For each position, an index in ``characters``.
    codes: Integers
    #: The character of each distinct escape. It is empty if the backslash begins no escape.
    characters: list[str]


class SpelledTexts:
    """Each form and each array of booleans is computed on first use."""

    def __init__(self, stored: TextColumn) -> None:
        self._stored = stored

    @cached_property
    def visible(self) -> TextColumn:
        """``ParsedLine.text``, except at the edges of the lines in ``has_invisible_edge``."""
        return (
            self._stored.without(COLOUR.pattern)
            if _may_have_colours(self._stored)
            else self._stored
        )

    @cached_property
    def without_escaped_colours(self) -> TextColumn:
        """The visible texts without the colour codes that the parser removes from JSON's values."""
        visible = self.visible
        return visible.without(_ESCAPED_COLOUR) if visible.may_contain(b"\\u001") else visible

    @cached_property
    def has_invisible_edge(self) -> Booleans:
        """The lines that may have a byte order mark, or a final line break."""
        visible = self.visible
        return visible.starting_with(_BYTE_ORDER_MARK_START) | visible.ending_with(b"\r\n")

    @cached_property
    def may_be_object(self) -> Booleans:
        """The lines that begin like a JSON object. All other lines are text."""
        is_indented = self.visible.starting_with(b" \t\r\n" + _BYTE_ORDER_MARK_START)
        is_indented = self.visible.matching(r"^\x{feff}?\s*\{", among=is_indented)
        return self.visible.starting_with(b"{") | is_indented

    @cached_property
    def may_hide_anything(self) -> Booleans:
        """The lines with an escape that is too unusual for any conclusion."""
        texts = self.without_escaped_colours
        found = np.zeros(len(texts), bool)
        if _may_have_colours(texts):
            found |= texts.matching(r"\x1b|#033")
        if texts.may_contain(BYTES_KEY.encode()):
            found |= texts.matching(_BYTES_ARRAY)
        if self.visible.may_contain(b"\\\\u001"):  # Its removal has left a backslash behind.
            found |= self.visible.matching(r"\\\\u001[bB]")
        positions, codes, characters = self._unicode_escapes
        is_unusual = np.array([_FORMS_ESCAPES.match(each) is not None for each in characters], bool)
        return found | texts.covering(positions[is_unusual[codes]])

    def may_hide(self, is_wanted: Callable[[str], bool]) -> Booleans:
        """Return the lines with an escape that may stand for a wanted character."""
        found = self.may_hide_anything.copy()
        for positions, codes, characters in (self._short_escapes, self._unicode_escapes):
            is_hiding = np.array([bool(each) and is_wanted(each) for each in characters], bool)
            found |= self.without_escaped_colours.covering(positions[is_hiding[codes]])
        return found

    def may_hide_any_of(self, folded: str) -> Booleans:
        """Return the lines with an escape that may stand for one of these characters."""
        wanted = set(folded)
        return self.may_hide(lambda character: not wanted.isdisjoint(fold(character)))

    def spelling(self, regex: str, *, is_for_folded: bool) -> Booleans:
        """Return the lines in which a pattern matches, with or without their escaped colours."""
        found = np.zeros(len(self._stored), bool)
        for texts in dict.fromkeys((self.visible, self.without_escaped_colours)):
            found |= (texts.folded if is_for_folded else texts).matching(regex, among=~found)
        return found

    def may_contain_any(self, literals: Iterable[str]) -> Booleans:
        """Return the lines in which the parser may find one of some texts, in any letter case."""
        folded = map(fold, literals)
        parts = [max(_PLAIN.findall(text), key=len, default=text) for text in folded]
        is_spelled = self.spelling("|".join(map(escaped, parts)), is_for_folded=True)
        return is_spelled | self.may_hide_any_of("".join(parts))

    @cached_property
    def _backslashes(self) -> Integers:
        """The positions of the backslashes that another byte follows."""
        texts = self.without_escaped_colours
        if not texts.may_contain(b"\\"):
            return np.zeros(0, np.intp)
        return np.flatnonzero(texts.data[:-1] == ord("\\"))

    @cached_property
    def _short_escapes(self) -> _Escapes:
        codes = self.without_escaped_colours.data[self._backslashes + 1]
        count = int(codes.max(initial=0)) + 1
        characters = [_SHORT_ESCAPES.get(code, "") for code in range(count)]
        return _Escapes(self._backslashes, codes, characters)

    @cached_property
    def _unicode_escapes(self) -> _Escapes:
        data = self.without_escaped_colours.data
        positions = self._backslashes[self._short_escapes.codes == ord("u")]
        digits = data.take(positions[:, np.newaxis] + np.arange(2, 6), mode="clip")
        distinct, codes = np.unique(digits.view("S4").ravel(), return_inverse=True)
        characters = [
            chr(int(each, 16)) if _HEXADECIMAL.fullmatch(each) else "" for each in distinct.tolist()
        ]
        return _Escapes(positions, codes, characters)


def _may_have_colours(texts: TextColumn) -> bool:
    return texts.may_contain(b"\x1b") or texts.may_contain(b"#033")
