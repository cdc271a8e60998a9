"""Reads the duration of a span from the fixed beginning of its line, without parsing the line."""

import re

_BEGINNING = re.compile(
    rb'\{"time": "[^"]{30}", "duration_ms": (\d{1,14}+)(?:\.\d++)?, "span_kind": "'
)


def span_duration_ms(line: bytes) -> int:
    """Return the whole milliseconds that a span has lasted, or 0 for any other line."""
    found = _BEGINNING.match(line)
    return int(found[1]) if found else 0
