r"""Finds the *enclosures* of a text that is not JSON: its quoted texts and encoded URL parameters.

No value reaches beyond its enclosure, and the escapes within an enclosure belong to it. The finder
therefore searches ``msg="password=(a\"b" status=401`` as the separate text ``password=(a"b``.
"""

from collections.abc import Iterator
from typing import NamedTuple

from millstream_server.logs.formats.table.shared import QUOTED
from millstream_server.logs.masking.escapes import (
    BACKSLASHES,
    CSV_QUOTES,
    PERCENTS,
    SHELL_QUOTES,
    Notation,
)
from millstream_server.logs.masking.expressions import Span, compiled, span_at
from millstream_server.logs.masking.literals import (
    AFTER_QUOTE,
    IN_SHELL_QUOTES,
    LITERAL,
    PADDED_VALUE,
)

_OPENS = r"(?:(?<![^\s=:,(\[{|].)|(?<=\bb.))"
_ASSIGNED_NAME = r"(--?[\w.-]++|[A-Z][A-Z0-9_]*+)="
_ENCLOSURE = "(?s)" + "|".join(
    (
        rf"'(?<=[^,:=] ')(?={_ASSIGNED_NAME})(?P<shell>{IN_SHELL_QUOTES})'(?!\S)",
        r'"(?<![^,].)(?P<csv>[^"]*+(?<!\\)(?:""[^"]*+)++)"(?![^,\r\n])',
        # A truncated line lacks its closing quote.
        rf'"{_OPENS}(?P<double>{QUOTED})(?:"(?!{PADDED_VALUE}){AFTER_QUOTE}|\Z)',
        # Python escapes no double quote here, so that escape belongs to JSON in a shell's quotes.
        rf"""'{_OPENS}(?P<single>(?:[^'\\\n]++|\\[^"])*+)'{AFTER_QUOTE}""",
        r"=(?P<parameter>[\w.~+/*-]*+%[\w.~+/*%-]++)(?![^\s&])",
    )
)
_NOTATIONS = {"csv": CSV_QUOTES, "shell": SHELL_QUOTES, "parameter": PERCENTS}
# The argument after -c is a whole command.
_BEFORE_ARGUMENT = r"""(?:(?:\[|(?<!-c["']),)\s*+b?|(?:-e|env|export|-arg) )["']\Z"""
_BEFORE_BYTES_MAX = 64
_NEXT_ARGUMENT = r" --?[A-Za-z][a-z-]*+[ =]|\A[^-].*? [A-Z_]{3,}+="
_VARIABLE = rf"""(?=["'][A-Z][A-Z0-9_]*+=){LITERAL}"""
_AFTER_VARIABLE = rf"{_VARIABLE},\s*+.\Z"
_BEFORE_VARIABLE = rf"{LITERAL},\s*+{_VARIABLE}"
_VARIABLE_BYTES_MAX = 512


class Enclosure(NamedTuple):
    """The position of an enclosure's content, and the notation of its escapes."""

    start: int
    end: int
    notation: Notation


def enclosures_in(text: bytes, objects: list[Span]) -> Iterator[Enclosure]:
    """Yield the outermost enclosures that are not part of some objects of JSON."""
    position = 0
    while found := compiled(_ENCLOSURE).search(text, position):
        kind = found.lastgroup or ""
        start, end = found.span(kind)
        if around := span_at(objects, found.start()):
            position = around[1]
        elif span_at(objects, end):
            position = start
        else:
            position = found.end()
            yield Enclosure(start, end, _NOTATIONS.get(kind, BACKSLASHES))


def assigned_name(content: bytes, text: bytes, start: int) -> bytes | None:
    """Return the name if the quoted content at a position is one argument or environment variable,
    as in ``["DB_PASSWORD=a b"]``. All the rest of such a content is its value."""
    name = compiled(_ASSIGNED_NAME).match(content)
    if name is None:
        return None
    if compiled(_NEXT_ARGUMENT).search(content) and not _is_in_environment(text, start):
        return None
    before = text[max(start - _BEFORE_BYTES_MAX, 0) : start]
    is_option = content.startswith(b"-") and compiled(r"[^:=] .\Z").search(before)
    return name[1] if is_option or compiled(_BEFORE_ARGUMENT).search(before) else None


def _is_in_environment(text: bytes, start: int) -> bool:
    """True if the string at a position is next to an environment variable in a list."""
    before = text[max(start - _VARIABLE_BYTES_MAX, 0) : start]
    return bool(
        compiled(_AFTER_VARIABLE).search(before)
        or compiled(_BEFORE_VARIABLE).match(text, start - 1)
    )
