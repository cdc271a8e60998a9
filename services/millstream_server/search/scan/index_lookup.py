"""Translates the requirements of a query for the search index."""

import re

from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.search.language.requirements import Clue, LevelNumbers, Mark, Required


def lookup_for(required: Required) -> TextLookup:
    """Return the lookup of the row groups that may meet the requirements."""
    return TextLookup(map(_text_of, clues) for clues in required)


def _text_of(clue: Clue) -> str:
    """Return a text that every record with the clue contains."""
    if isinstance(clue, Mark):
        return max(re.split("[0-9]", clue.text.decode()), key=len)
    return clue.key if isinstance(clue, LevelNumbers) else clue
