"""The quotes of queries. A query with other quotes is valid, but does not find what was meant."""

import re

CURLY_QUOTES = "\u2018\u2019\u201a\u201c\u201d\u201e"
# A quote opens a string only at the start of a word or a value.
_OPENING = r"(?<![^\s(\[{=<>~,:])"
#: Matches a string in straight quotes, in which a backslash escapes a character.
QUOTED_STRING = r"""(?:"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+')"""
_STRING = re.compile(_OPENING + QUOTED_STRING)
_DOUBLED_QUOTES = re.compile(rf"""{_OPENING}(?:""|'')\w""")


def query_hint(query: str) -> str | None:
    """Return a sentence about curly or doubled quotes. It does not quote the query."""
    if not set(CURLY_QUOTES).isdisjoint(_STRING.sub(" ", query)):
        return (
            "The query has curly quotes, which count as ordinary characters; replace them with "
            "straight quotes (\" or ')."
        )
    # The first two of such quotes look like an empty string.
    if any(_DOUBLED_QUOTES.match(query, found.start()) for found in _STRING.finditer(query)):
        return "The query has doubled quotes; write one quote on each side."
    return None
