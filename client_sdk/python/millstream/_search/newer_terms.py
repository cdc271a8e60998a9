"""Recognizes the parts of a search that older brokers would silently misread."""

import re
from collections.abc import Iterable

from millstream.shared.query_quotes import QUOTED_STRING

_QUOTED = re.compile(rf"(?<![^\s(=<>~]){QUOTED_STRING}")
_EXACT_TERM = re.compile(r"(?<![^\s(])(?:@pattern\s*+!?=|[\w@][\w.@/-]*+\s*+===)")
_OPERATOR = r"(?:\s*+(?:[=<>~]|![=~])|\s++(?:in|IN)\s*+\()"
_DERIVED_TERM = re.compile(rf"(?<![^\s(])@(?:route|bytes){_OPERATOR}")
_DURATION_TERM = re.compile(rf"(?<![^\s(])@duration_ms{_OPERATOR}")
_POSITION_TERM = re.compile(rf"(?<![^\s(])@(?:partition|offset|record){_OPERATOR}")
_DURATION_NAME = re.compile(r'@duration_ms|[^(]*+\(\s*+"?@duration_ms"?\s*+\)')
_PATTERN_GROUP = re.compile(r'@pattern==="(?:[^"\\]|\\.)*?…\[[0-9a-f]{16}\]…')
_DERIVED_NAME = re.compile(
    r'@(?:route|pattern|bytes)|[^(]*+\(\s*+"?@(?:route|pattern|bytes)"?\s*+\)'
)


def has_derived_fields(query: str, names: Iterable[str]) -> bool:
    """True if a query, or a field or statistic of its count, has ``@route``, ``@bytes`` or a group
    by ``@pattern``. Version 0.4.0 misreads these, but rejects an extraction."""
    has_term = _DERIVED_TERM.search(_unquoted(query)) or _PATTERN_GROUP.search(query)
    return bool(has_term) or any(map(_DERIVED_NAME.fullmatch, names))


def has_duration(query: str, names: Iterable[str]) -> bool:
    """True if a query, a field or a statistic has ``@duration_ms``, which version 0.5.0 lacks."""
    has_term = _DURATION_TERM.search(_unquoted(query))
    return bool(has_term) or any(map(_DURATION_NAME.fullmatch, names))


def has_positions(query: str) -> bool:
    """True if a query has ``@partition``, ``@offset`` or ``@record``, which version 0.6.0 lacks."""
    return _POSITION_TERM.search(_unquoted(query)) is not None


def has_exact_terms(query: str) -> bool:
    """True if a query has ``@pattern`` or ``===``, which version 0.3.0 silently misreads."""
    return _EXACT_TERM.search(_unquoted(query)) is not None


def _unquoted(query: str) -> str:
    """Replace each quoted text with one character, unless it is the name of a derived field."""
    names = ("@bytes", "@duration_ms", "@pattern", "@route")
    return _QUOTED.sub(lambda text: text[0][1:-1] if text[0][1:-1] in names else "_", query)
