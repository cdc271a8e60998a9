"""Conditions that every matching record meets, and that are cheap to check in its raw bytes."""

from collections.abc import Sequence
from typing import NamedTuple


class Mark(NamedTuple):
    """The mark of a format, in which ``0`` stands for any digit."""

    text: bytes
    #: A regular expression that the record's lower-case bytes match as well.
    pattern: bytes | None = None


class LevelNumbers(NamedTuple):
    """A JSON key with one of these numbers as its value."""

    key: str
    numbers: frozenset[str]


#: A text counts in any letter case, and regardless of escapes and colour codes.
Clue = str | Mark | LevelNumbers
#: For each inner sequence, a matching record contains at least one of its clues.
Required = Sequence[Sequence[Clue]]
