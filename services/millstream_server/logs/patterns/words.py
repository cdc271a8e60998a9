"""Divides a signature's text or a template into words, and compares them."""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from millstream_server.logs.patterns.vocabulary import states_outcome

WILDCARD = "<*>"
#: Thai, Lao, Japanese and Chinese have no spaces, so each of these characters counts as a word.
UNSPACED = r"\u0e00-\u0eff\u3040-\u30ff\u3400-\u9fff"
#: The characters between words, for a character class.
SEPARATORS = r"\s=,;:()\[\]{}\"'`<>|«»“”\u3000-\u303f\uff01-\uff0f\uff1a-\uff20"
_LETTERS = rf"[^{SEPARATORS}{UNSPACED}/.!?]++"
_WORD = re.compile(rf"(<\*>|[{UNSPACED}]|{_LETTERS}(?:[.']{_LETTERS})*+)")
_CACHED_LENGTH_MAX = 200

Words = tuple[str, ...]


class Phrase(NamedTuple):
    """A text whose words may be wildcards."""

    #: The spaces and punctuation before, between and after the words.
    gaps: Words
    words: Words

    @classmethod
    def of(cls, text: str) -> "Phrase":
        """Divide a text."""
        return _cached_phrase(text) if len(text) <= _CACHED_LENGTH_MAX else _phrase(text)

    @property
    def text(self) -> str:
        """The text that was divided."""
        return "".join(map(str.__add__, self.gaps, (*self.words, "")))

    def covers(self, other: "Phrase") -> bool:
        """True if this template matches every text that the other phrase matches."""
        return self.gaps == other.gaps and all(map(_covers, self.words, other.words))

    def overlaps(self, other: "Phrase") -> bool:
        """True if some text matches both templates."""
        return self.gaps == other.gaps and all(
            _covers(left, right) or _covers(right, left)
            for left, right in zip(self.words, other.words, strict=True)
        )


def _phrase(text: str) -> Phrase:
    parts = _WORD.split(text)
    return Phrase(tuple(parts[::2]), tuple(parts[1::2]))


# Clustering divides each text about five times.
_cached_phrase = lru_cache(maxsize=1024)(_phrase)


def with_wildcards(words: Words, positions: Sequence[int]) -> Words:
    """Replace the words at some positions."""
    replaced = list(words)
    for position in positions:
        replaced[position] = WILDCARD
    return tuple(replaced)


def _covers(wanted: str, word: str) -> bool:
    return wanted == word or (wanted == WILDCARD and not states_outcome(word))
