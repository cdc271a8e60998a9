"""Divides many texts into ``name=value`` tokens, as ``parse_pairs`` divides one text.

Every equals sign is a candidate. Its name ends at the sign, and its value ends at the closing quote
or else at the next space. A sign begins a *token* unless it lies within the value of an earlier
token. In ``a=1,b=2 msg="c=3"``, the signs after ``a`` and ``msg`` begin tokens, and those after
``b`` and ``c`` belong to these tokens. Each array has an element for each sign.
"""

from collections.abc import Set
from functools import cached_property

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import CharacterClass, Texts

_NAME = CharacterClass(r"[\w.-]")
_WORD = CharacterClass(r"\w")
_SPACE = CharacterClass(r"\s")
_URL_SIGN = CharacterClass("[?&]")
_AFTER_URL = CharacterClass(r"[\s,]")
# Each pass settles one more token whose value overlaps the next. More passes are rarely needed.
_PASSES_MAX = 4


class PairNames:
    """The equals signs in some texts, and the names before them."""

    def __init__(self, texts: Texts) -> None:
        self.texts = texts
        codes = texts.codes
        #: The position of each sign in the joined texts.
        self.signs: Integers = np.flatnonzero(codes == ord("="))
        #: The index of each sign's text.
        self.rows = texts.indexes_at(self.signs)
        is_name = _NAME.of(codes)
        # Before the first character, the index -1 finds the final line feed.
        self.has_name: Booleans = is_name[self.signs - 1]
        word_starts = np.append(0, np.flatnonzero(is_name[1:] > is_name[:-1]) + 1)
        starts = word_starts[word_starts.searchsorted(self.signs, "right") - 1]
        self.name_starts: Integers = np.where(self.has_name, starts, self.signs)

    @property
    def names(self) -> Set[str]:
        """The names before the signs."""
        return self.numbered[1].keys()

    def signs_of(self, name: str) -> Integers:
        """Return the indexes of the signs after one of ``names``."""
        codes, numbers = self.numbered
        return np.flatnonzero(codes == numbers[name])

    @cached_property
    def numbered(self) -> tuple[Integers, dict[str, int]]:
        """A code for the name before each sign, and the code of each name."""
        codes, names = self.texts.coded_slices(self.name_starts, self.signs).numbered(list[str])
        return codes, {name: code for code, name in enumerate(names) if name}


class PairTokens:
    """The values after the signs."""

    def __init__(self, names: PairNames) -> None:
        self._names = names
        self._codes = codes = names.texts.codes
        signs = names.signs
        #: The texts that only the parser can divide.
        self.is_unsure_row: Booleans = np.zeros(len(names.texts), bool)
        double_ends = self._closing_double_quotes()
        single_ends = self._closing_single_quotes()
        self.is_double_quoted: Booleans = double_ends > 0
        self.is_single_quoted: Booleans = single_ends > 0
        self.is_quoted: Booleans = self.is_double_quoted | self.is_single_quoted
        bare_ends = _next_of(np.flatnonzero(_SPACE.of(codes)), signs, len(codes))
        #: The bounds of each value, without its quotes.
        self.starts: Integers = signs + 1 + self.is_quoted
        self.ends: Integers = np.where(self.is_quoted, double_ends + single_ends, bare_ends)
        self.is_token = self._find_tokens()
        #: The index of the sign that begins the token of each sign that has a name.
        self.owners: Integers = np.maximum.accumulate(np.arange(len(signs)) * self.is_token)

    def containing(self, character: str) -> Booleans:
        """Return the signs whose value has an ASCII character."""
        positions = np.flatnonzero(self._codes == ord(character))
        return _next_of(positions, self.starts, len(self._codes)) < self.ends

    def _closing_double_quotes(self) -> Integers:
        """Return the position of each value's closing quote, or 0."""
        names = self._names
        codes = self._codes
        ends = np.zeros(len(names.signs), np.intp)
        opened = np.flatnonzero(codes[names.signs + 1] == ord('"'))
        in_url = _URL_SIGN.of(codes[names.name_starts[opened] - 1])
        opened = opened[~(in_url & _AFTER_URL.of(codes[names.signs[opened] + 2]))]
        if not len(opened):
            return ends
        quotes = np.flatnonzero(codes == ord('"'))
        is_escaped = codes[quotes - 1] == ord("\\")
        escaped = quotes[is_escaped]
        after_two_backslashes = escaped[codes[escaped - 2] == ord("\\")]
        self.is_unsure_row[names.texts.indexes_at(after_two_backslashes)] = True
        closing = _next_of(quotes[~is_escaped], names.signs[opened] + 2, len(codes))
        is_closed = closing < names.texts.bounds[names.rows[opened] + 1]
        # An escaped quote closes a value if no other quote does.
        unclosed_rows = names.rows[opened[~is_closed]]
        self.is_unsure_row[np.intersect1d(unclosed_rows, names.texts.indexes_at(escaped))] = True
        ends[opened] = closing * is_closed
        return ends

    def _closing_single_quotes(self) -> Integers:
        """Return the position of each value's closing quote, or 0."""
        codes = self._codes
        signs = self._names.signs
        ends = np.zeros(len(signs), np.intp)
        opened = np.flatnonzero(codes[signs + 1] == ord("'"))
        if len(opened):
            stops = np.flatnonzero((codes == ord("'")) | (codes == ord("\n")))
            closing = _next_of(stops, signs[opened] + 2, len(codes))
            is_closed = codes[closing] == ord("'")
            is_closed &= ~_WORD.of(codes[closing + is_closed])
            ends[opened] = closing * is_closed
        return ends

    def _find_tokens(self) -> Booleans:
        """Assume that every sign with a name begins a token, and drop those within other tokens
        until nothing changes."""
        names = self._names
        is_token = names.has_name
        for _ in range(_PASSES_MAX):
            earlier_ends = np.maximum.accumulate(self.ends * is_token)[:-1]
            revised = names.has_name.copy()
            revised[1:] &= names.signs[1:] >= earlier_ends
            changed = np.flatnonzero(revised != is_token)
            is_token = revised
            if not len(changed):
                break
        self.is_unsure_row[names.rows[changed]] = True
        return is_token


def _next_of(positions: Integers, starts: Integers, end: int) -> Integers:
    """Return the first position at or after each start, or else ``end``."""
    found: Integers = np.append(positions, end)[positions.searchsorted(starts)]
    return found
