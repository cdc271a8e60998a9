"""Describes the words that a search looks for, and the characters that continue a word."""

import re
from typing import NamedTuple

#: The folded characters that continue a word, as ranges for a class of ``re`` or RE2. These include
#: the alphabets up to Greek Extended. Chinese, Japanese and Thai have no spaces between words.
WORD_CHARACTERS = "0-9a-z_\u00c0-\u00d6\u00d8-\u00f6\u00f8-\u0dff\u0f00-\u1fff"


class SoughtWords(NamedTuple):
    """Folded pieces of text, which must occur in this order within one value."""

    pieces: tuple[str, ...]
    #: No word character may precede the first piece.
    checks_start: bool = False
    #: No word character may follow the last piece.
    checks_end: bool = False

    @property
    def checks_neighbours(self) -> bool:
        """True if the characters around the pieces matter."""
        return self.checks_start or self.checks_end


def has_word_character(folded: str) -> bool:
    """True if a text has any of ``WORD_CHARACTERS``."""
    return re.search(f"[{WORD_CHARACTERS}]", folded) is not None
