"""Finds ``name=value`` pairs, in logfmt and within sentences."""

import json
import re
from collections.abc import Iterator
from typing import Any

from millstream_server.logs.line.formats.json_object import gathered
from millstream_server.logs.line.text import without_colours

#: A regular expression for the text between double quotes.
QUOTED = r'(?:[^"\\]++|\\.)*+'
# The second kind of quoted value ends in a backslash, as a Windows path may.
_PAIR = re.compile(
    rf"""(?<![\w.-])([\w.-]++)=(?:"({QUOTED})"|"([^"]*+)"|'([^'\n]*+)'(?!\w)|(\S*+))""", re.DOTALL
)
_LOGFMT = re.compile(rf'(?:[\w.-]++=(?:"{QUOTED}"|[^\s"]*+)(?: ++|\Z))++', re.DOTALL)
_ESCAPES = re.compile(r'(?:\\(?:["\\nrt]|u[0-9a-fA-F]{4}))++')
_WELL_ESCAPED = re.compile(r'(?:[^\\]++|\\["\\nrtuUx])*+')
_NEXT_PAIR = re.compile(r"[,;&|(\[{]([\w.-]++)=")
_OPENING = {")": "(", "]": "[", "}": "{", ">": "<"}
_PUNCTUATION = ",;.:!?\"')]}>"
_PUNCTUATION_MAX = 8


def is_logfmt(text: str) -> bool:
    """True if a text consists only of pairs."""
    return _LOGFMT.fullmatch(text) is not None


def parse_pairs(text: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the pairs in a text as a reader understands them, and their other readings.

    In ``user=kim, retrying`` the user is ``kim``. The comma could also belong to the value, so
    ``kim,`` is another reading.
    """
    pairs, readings = [], []
    for name, escaped, unescaped, single, bare in _PAIR.findall(text):
        if bare:
            found = list(_split(name, bare))
            pairs += found
            if found[0][1] != bare:
                readings.append((name, bare))
        elif "\\" in escaped and _WELL_ESCAPED.fullmatch(escaped):
            value = _ESCAPES.sub(lambda escapes: json.loads(f'"{escapes[0]}"'), escaped)
            pairs.append((name, without_colours(value)))
            readings.append((name, escaped))
        else:
            pairs.append((name, escaped or unescaped or single))
            if single:
                readings.append((name, f"'{single}'"))
        if "=" in (quoted := escaped or single):  # as in msg="login failed user=kim"
            inner = quoted.replace('\\"', '"')
            readings += [(key, _trimmed("".join(values))) for key, *values in _PAIR.findall(inner)]
    return gathered(pairs), gathered(readings)


def _split(name: str, value: str) -> Iterator[tuple[str, str]]:
    """Separate pairs without a space between them, as in ``a=1,b=2``. A URL stays whole."""
    if "=" in value and "?" not in value:
        first, *rest = _NEXT_PAIR.split(value)
        if "=" not in first:
            yield name, _trimmed(first)
            yield from zip(rest[::2], map(_trimmed, rest[1::2]), strict=True)
            return
    yield name, _trimmed(value)


def _trimmed(value: str) -> str:
    """Remove the punctuation after a value, except for brackets that the value opens."""
    for _ in range(_PUNCTUATION_MAX):
        last = value[-1:]
        if last not in _PUNCTUATION or not value.strip(".:"):
            break
        if last in _OPENING and value.count(_OPENING[last]) >= value.count(last):
            break
        value = value[:-1]
    return value
