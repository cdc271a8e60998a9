"""Repairs the flaws that a format string with a typo leaves in JSON."""

import re

from millstream_server.logs.formats.text import NO_BREAK_SPACES

_FLAW = re.compile(rf",(?=\s*+(?:[}}\]]|\Z))|[{''.join(NO_BREAK_SPACES)}]")
#: A regular expression for a JSON string, which may be truncated.
JSON_STRING = r'"(?s:[^"\\]++|\\.)*+"?'
_STRING_OR_FLAW = re.compile(f"({JSON_STRING})|{_FLAW.pattern}")


def without_flaws(text: str) -> str:
    """Replace trailing commas, and the no-break spaces between tokens, with spaces."""
    if not _FLAW.search(text):
        return text
    return _STRING_OR_FLAW.sub(lambda found: found[1] or " ", text)
