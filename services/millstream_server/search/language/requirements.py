"""The *required literals* of a query: texts that every matching record must contain.

For example, ``timeout (service=shop OR service=mail)`` requires ``timeout``, and also one of
``shop`` and ``mail``. The prefilter and the search index use them to skip records without parsing
them. A record that has the literals need not match, so a term can always require less, or nothing.
"""

from collections.abc import Sequence
from typing import NamedTuple


class FormatLiteral(NamedTuple):
    """A text that every line of a log format contains, in which ``0`` stands for any digit.

    It finds the lines that have a field or a level without spelling it. For example, the syslog
    line ``<11>Jan 31 ...`` is an error, and the literal of its format is ``0>``.
    """

    text: bytes
    #: A regular expression that the record's lower-case bytes match as well.
    pattern: bytes | None = None


class LevelNumbers(NamedTuple):
    """A JSON key with one of these numbers as its value, as in ``"level":50``."""

    key: str
    numbers: frozenset[str]


#: A ``str`` counts in any letter case, and regardless of escapes and colour codes.
RequiredLiteral = str | FormatLiteral | LevelNumbers
#: Sets of alternatives. A matching record contains at least one literal of every set.
Requirements = Sequence[Sequence[RequiredLiteral]]
