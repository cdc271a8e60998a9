"""Compiles RE2 expressions, whose time is linear in the size of a text, and built-in patterns."""

import re
from bisect import bisect_right
from collections.abc import Iterator
from functools import cache, lru_cache
from operator import itemgetter
from typing import Any

Span = tuple[int, int]

_MEMORY_BYTES = 8 << 20
# RE2 allocates states on demand, and discards them all at this limit. With 8 MiB, that made the
# hints of the detectors four times as slow on a mixture of real logs.
_HINT_MEMORY_BYTES = 32 << 20
_TOKEN = re.compile(
    r"\\Q.*?(?:\\E|\Z)|(?P<anchor>[$^]|\\[AbBz])|\\[pP]\{[^}]*\}|\\."
    r"|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]\\])*+\]",
    re.DOTALL,
)


@cache  # Compiling on first use keeps the start of a node fast.
def compiled(pattern: str) -> re.Pattern[bytes]:
    """Return a built-in pattern of ``re``, for bytes."""
    return re.compile(pattern.encode())


def last_groups(pattern: str, text: bytes) -> Iterator[Span]:
    """Yield the last group of each match of a built-in pattern, or else the whole match."""
    return (found.span(found.lastindex or 0) for found in compiled(pattern).finditer(text))


def span_at(spans: list[Span], position: int) -> Span | None:
    """Return the one of some ascending spans that contains a position."""
    index = bisect_right(spans, position, key=itemgetter(1))
    return spans[index] if index < len(spans) and spans[index][0] <= position else None


def compile_expression(expression: str, *, has_groups: bool = True) -> Any:
    """Return a user's expression for bytes in UTF-8. Raises ValueError."""
    return _re2_expression(expression, _MEMORY_BYTES, has_groups=has_groups, is_utf_8=True)


@lru_cache(maxsize=256)
def compile_hint(expression: str) -> Any:
    """Return a built-in expression without groups, for which each byte is a character."""
    return _re2_expression(expression, _HINT_MEMORY_BYTES, has_groups=False, is_utf_8=False)


def _re2_expression(expression: str, memory_bytes: int, *, has_groups: bool, is_utf_8: bool) -> Any:
    import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

    options = re2.Options()
    options.log_errors = False
    options.max_mem = memory_bytes
    options.never_capture = not has_groups
    if not is_utf_8:
        options.encoding = re2.Options.Encoding.LATIN1
    try:
        return re2.compile(expression.encode(errors="replace"), options)
    except re2.error as error:
        raise ValueError(error.args[0].decode(errors="replace")) from None


def without_anchors(expression: str) -> str:
    """Return an expression that also finds the matches in each part of a text."""
    return _TOKEN.sub(lambda token: "(?:)" if token["anchor"] else token[0], expression)


def without_word_boundaries(expression: str) -> str:
    """Return an expression that also finds the matches within longer words."""
    return _TOKEN.sub(lambda token: "(?:)" if token[0] == r"\b" else token[0], expression)


def replaced_spans(regex: Any, text: bytes) -> Iterator[tuple[int, Span]]:
    """Yield the groups of each match, or else the whole match, with the start of the match."""
    groups = range(1, regex.groups + 1) or range(1)
    for found in regex.finditer(text):
        for start, end in map(found.span, groups):
            if start < end:
                yield found.start(), (start, end)
