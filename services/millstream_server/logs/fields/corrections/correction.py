"""One difference between two consecutive versions of the parser."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from millstream_server.logs.fields.parsing.keys import BYTES_KEY

#: What may hide a word: an escape of one of its characters, a colour code, the Kelvin sign, whose
#: lower case is k, and journald's array of bytes.
HIDDEN_WORD = (
    r"\\u00(?:1[bB]|2[^67]|3[^cdeCDE]|[4-7])|\x1b|#033|\xe2\x84\xaa|\\u212[aA]"
    rf'|{BYTES_KEY}\\*"[^"]*\['
)
#: A no-break space, which a format may read as a space.
NO_BREAK_SPACE = r"\xc2\xa0|\xe2\x80\xaf|\\u(?:00[aA]0|202[fF])"


class Correction(NamedTuple):
    """Selects the lines in which one field may have changed. It may select more lines than the
    change affects, but never fewer."""

    #: An RE2 pattern that the bytes of an affected line match, unless they match ``HIDDEN_WORD``.
    spelling: str
    #: Accepts the texts of the cell that the earlier version has given an affected line.
    accepts: Callable[[Sequence[str]], bool] = lambda texts: True
    #: The pattern is for the joined names of the record's headers instead.
    is_for_headers: bool = False


def any_spelling(corrections: Iterable[Correction]) -> str:
    """Return one RE2 pattern for the bytes to which any of some corrections may apply."""
    return "(?s)" + "|".join(dict.fromkeys([HIDDEN_WORD, *(each.spelling for each in corrections)]))
