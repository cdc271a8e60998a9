"""Decides which of many lines match a filter."""

from collections.abc import Callable

import pyarrow as pa

from millstream_server.logs.columns.cells import MatchVerdict
from millstream_server.logs.columns.parsing.parsed_lines import ParsedLines
from millstream_server.search.language.terms import Term


def decide_lines(
    term: Term, lines: ParsedLines, *, topic: str, read_keys: Callable[[], pa.Array]
) -> MatchVerdict:
    """Return the results of ``term.matches``, except for a few lines that only the parser can read.

    ``read_keys`` returns the keys of the records as a binary array, which may have nulls. It is
    called only for a condition on ``key``.
    """
    fields = [condition.field.name for condition in term.conditions()]
    return term.decide(lines.table(list(dict.fromkeys(fields))))
