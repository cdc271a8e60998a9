"""Ignores letter case, with Unicode's full case folding.

The Turkish dotted and dotless I also fold to ``i``, because the language of a line is not known.
Each character folds on its own, to at most three characters.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import accumulate, repeat

_DOTTED_I = "\N{LATIN CAPITAL LETTER I WITH DOT ABOVE}"
_DOTLESS_I = "\N{LATIN SMALL LETTER DOTLESS I}"
#: The characters outside ASCII whose folded form contains an ASCII letter, such as the Kelvin sign,
#: the sharp s and the ligatures.
FOLDS_TO_ASCII = (
    "\u00df\u0130\u0131\u0149\u017f\u01f0\u1e96\u1e97\u1e98\u1e99\u1e9a\u1e9e\u212a"
    "\ufb00\ufb01\ufb02\ufb03\ufb04\ufb05\ufb06"
)
# Only the first two planes of Unicode have scripts with letter case.
_CASED = range(0x80, 0x20000)


def fold(text: str) -> str:
    """Return the form that a text shares with its spellings in other letter cases."""
    if text.isascii():
        return text.lower()
    return text.replace(_DOTTED_I, "i").replace(_DOTLESS_I, "i").casefold()


def fold_all(texts: Iterable[str]) -> Iterator[str]:
    """Yield ``fold`` of each text, with loops that run in C."""
    for letter in (_DOTTED_I, _DOTLESS_I):
        texts = map(str.replace, texts, repeat(letter), repeat("i"))
    return map(str.casefold, texts)


def unfolded(text: str, folded: str, piece: str) -> str:
    """Return the first part of a text that becomes ``piece`` in its folded form."""
    start = folded.find(piece)
    if len(folded) == len(text) or not piece:
        return text[start : start + len(piece)]
    ends = list(accumulate(len(fold(character)) for character in text[: start + len(piece)]))
    return text[bisect_right(ends, start) : bisect_left(ends, start + len(piece)) + 1]


def characters_folding_to(character: str) -> str:
    """Return the characters whose folded form contains this folded non-ASCII character."""
    return character + _origins().get(character, "")


@cache
def _origins() -> dict[str, str]:
    origins: dict[str, str] = defaultdict(str)
    for character in map(chr, _CASED):
        if character.casefold() != character:
            for part in fold(character):
                origins[part] += character
    return origins
