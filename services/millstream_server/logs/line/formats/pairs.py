"""Finds ``name=value`` pairs, in logfmt and within sentences."""

import json
import re
from collections.abc import Iterator
from typing import Any

from millstream_server.logs.line.formats.json_object import gathered, parse_object
from millstream_server.logs.line.formats.text import without_colours

#: A regular expression for the text between double quotes.
QUOTED = r'(?:[^"\\]++|\\.)*+'
# The second kind of quoted value ends in a backslash, as a Windows path may.
_PAIR = re.compile(
    r"([?&])?(?<![\w.-])([\w.-]++)="
    rf"""(?:"({QUOTED})"|"([^"]*+)"|'([^'\n]*+)'(?!\w)|(\S*+))""",
    re.DOTALL,
)
_LOGFMT_PAIR = re.compile(rf'([\w.-]++)=(?:"({QUOTED})"|(\S*+))', re.DOTALL)
WHOLE_LOGFMT = re.compile(rf'(?:[\w.-]++=(?:"{QUOTED}"|[^\s"]*+)(?: ++|\Z))++', re.DOTALL)
_ESCAPES = re.compile(r'(?:\\(?:["\\nrt]|u[0-9a-fA-F]{4}))++')
_WELL_ESCAPED = re.compile(r'(?:[^\\]++|\\["\\nrtuUx])*+')
#: A regular expression for a character that may separate two pairs instead of a space.
PAIR_SEPARATOR = r"[,;&|(\[{]"
_NEXT_PAIR = re.compile(rf"{PAIR_SEPARATOR}([\w.-]++)=")
OPENING_BRACKETS = {")": "(", "]": "[", "}": "{", ">": "<"}
PUNCTUATION = ",;.:!?\"')]}>"
PUNCTUATION_MAX = 8


def parse_logfmt(text: str) -> dict[str, Any] | None:
    """Return the exact values of a text that consists only of pairs, or else None."""
    if "=" not in text or not WHOLE_LOGFMT.fullmatch(text):
        return None
    pairs = _LOGFMT_PAIR.findall(text)
    return gathered([(name, bare or unescaped(quoted)) for name, quoted, bare in pairs])


def parse_pairs(text: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the pairs in a text as a reader understands them, and less certain *readings*.

    In ``user=kim, retrying`` the user is ``kim``, and ``kim,`` is a reading. So are the parameters
    of a URL, the pairs within a quoted value, and the members of a JSON object that ends the text.
    """
    pairs: list[tuple[str, str]] = []
    readings = list(_final_object(text).items())
    # Looking for a name is slow, so the search begins at the word with the first equals sign.
    for in_url, name, escaped, raw, single, bare in (
        _PAIR.findall(text, text.rfind(" ", 0, text.index("=")) + 1) if "=" in text else ()
    ):
        if bare:
            found = [(name, bare)] if bare.isalnum() else list(_split(name, bare))
            (readings if in_url else pairs).extend(found)
            if found[0][1] != bare:
                readings.append((name, bare))
            continue
        value = unescaped(escaped) or raw or single
        pairs.append((name, value))
        if single or "\\" in escaped:
            readings.append((name, escaped or f"'{single}'"))
        if "=" in value:
            for _, inner_name, *quoted, inner in _PAIR.findall(value):
                readings += _split(inner_name, inner) if inner else [(inner_name, "".join(quoted))]
    return gathered(pairs), gathered(readings)


def _final_object(text: str) -> dict[str, Any]:
    """Return the fields that zap and Monolog write after a message."""
    start = text.find('{"')
    try:
        return (start >= 0 and parse_object(text[start : text.rfind("}") + 1])) or {}
    except RecursionError:
        return {}


def unescaped(value: str) -> str:
    """A value with other backslashes than those of escapes, such as a Windows path, is literal."""
    if "\\" not in value or not _WELL_ESCAPED.fullmatch(value):
        return value
    return without_colours(_ESCAPES.sub(lambda escapes: json.loads(f'"{escapes[0]}"'), value))


def _split(name: str, value: str) -> Iterator[tuple[str, str]]:
    """Separate pairs without a space between them, as in ``a=1,b=2``. A URL stays whole."""
    if "=" in value and "?" not in value:
        first, *rest = _NEXT_PAIR.split(value)
        if "=" not in first:
            yield name, trimmed(first)
            yield from zip(rest[::2], map(trimmed, rest[1::2]), strict=True)
            return
    yield name, trimmed(value)


def trimmed(value: str) -> str:
    """Remove the punctuation after a value, except for brackets that the value opens."""
    for _ in range(PUNCTUATION_MAX):
        last = value[-1:]
        if last not in PUNCTUATION or not value.strip(".:"):
            break
        if last in OPENING_BRACKETS and value.count(OPENING_BRACKETS[last]) >= value.count(last):
            break
        value = value[:-1]
    return value
