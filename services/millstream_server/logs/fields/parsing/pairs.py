"""Finds ``name=value`` pairs, in logfmt and within sentences.

Masks end their values by the public rules of this module too.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from millstream_server.logs.fields.parsing.json_object import gathered, parse_object
from millstream_server.logs.formats.table.shared import QUOTED
from millstream_server.logs.formats.text import PUNCTUATION, without_colours

#: A regular expression for the name of a pair.
PAIR_NAME = r"[\w.-]++"
#: The second kind of quoted value ends in a backslash, as a Windows path may.
DOUBLE_QUOTED_FORMS = (f'"({QUOTED})"', '"([^"]*+)"')
_DOUBLE_QUOTED = "|".join(DOUBLE_QUOTED_FORMS)
# In `"/?q=" "curl"`, the quote after the parameter closes its URL.
_PAIR = re.compile(
    rf"([?&])?(?<![\w.-])({PAIR_NAME})="
    rf"""(?:(?(1)(?!"[\s,]))(?:{_DOUBLE_QUOTED})|'([^'\n]*+)'(?!\w)|(\S*+))""",
    re.DOTALL,
)
_LOGFMT_PAIR = re.compile(rf'({PAIR_NAME})=(?:"({QUOTED})"|(\S*+))', re.DOTALL)
WHOLE_LOGFMT = re.compile(rf'(?:{PAIR_NAME}=(?:"{QUOTED}"|[^\s"]*+)(?: ++|\Z))++', re.DOTALL)
_PARAMETER = re.compile(rf'(?<![\w.-])({PAIR_NAME})="({QUOTED})"', re.DOTALL)
_PARAMETER_ESCAPE = re.compile(r'\\(["\\\]])')
_ESCAPES = re.compile(r'(?:\\(?:["\\nrt]|u[0-9a-fA-F]{4}))++')
_WELL_ESCAPED = re.compile(r'(?:[^\\]++|\\["\\nrtuUx])*+')
#: A regular expression for a character that may separate two pairs instead of a space.
PAIR_SEPARATOR = r"[,;&|(\[{]"
_NEXT_PAIR = re.compile(rf"{PAIR_SEPARATOR}({PAIR_NAME})=")
OPENING_BRACKETS = {")": "(", "]": "[", "}": "{", ">": "<"}
PUNCTUATION_MAX = 8


def parse_logfmt(text: str) -> dict[str, Any] | None:
    """Return the exact values of a text that consists only of pairs, or else None."""
    if "=" not in text or not WHOLE_LOGFMT.fullmatch(text):
        return None
    pairs = _LOGFMT_PAIR.findall(text)
    return gathered([(name, bare or unescaped(quoted)) for name, quoted, bare in pairs])


def parse_structured_data(text: str) -> dict[str, Any]:
    """Return the parameters of a syslog message, as in RFC 5424, section 6.3.3."""
    found = _PARAMETER.findall(text)
    return gathered((name, _PARAMETER_ESCAPE.sub(r"\1", value)) for name, value in found)


class PairReadings(NamedTuple):
    """The named values in a text."""

    #: The pairs as a reader understands them. In ``user=kim, retrying``, the user is ``kim``.
    pairs: dict[str, Any]
    #: The pairs within a quoted value, and the members of a JSON object that ends the text.
    embedded: dict[str, Any]
    #: The parameters of URLs.
    parameters: dict[str, Any]
    #: The values that are written in another way than they are read, such as ``kim,``.
    untrimmed: dict[str, Any]


def parse_pairs(text: str) -> PairReadings:
    """Return the named values in a sentence."""
    pairs: list[tuple[str, str]] = []
    embedded = list(_final_object(text).items())
    parameters: list[tuple[str, str]] = []
    untrimmed = []
    # Looking for a name is slow, so the search begins at the word with the first equals sign.
    for in_url, name, escaped, raw, single, bare in (
        _PAIR.findall(text, text.rfind(" ", 0, text.index("=")) + 1) if "=" in text else ()
    ):
        target = parameters if in_url else pairs
        if bare:
            found = [(name, bare)] if bare.isalnum() else list(_split(name, bare))
            target += found
            if found[0][1] != bare:
                untrimmed.append((name, bare))
            continue
        value = unescaped(escaped) or raw or single
        target.append((name, value))
        if single or "\\" in escaped:
            untrimmed.append((name, escaped or f"'{single}'"))
        for in_inner_url, key, *quoted, inner in _PAIR.findall(value) if "=" in value else ():
            target = parameters if in_url or in_inner_url else embedded
            target += _split(key, inner) if inner else [(key, "".join(quoted))]
    return PairReadings(*map(gathered, (pairs, embedded, parameters, untrimmed)))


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


def trimmed(value: str, punctuation: str = PUNCTUATION) -> str:
    """Remove the punctuation after a value, except for brackets that the value opens."""
    for _ in range(PUNCTUATION_MAX):
        last = value[-1:]
        if last not in punctuation or not value.strip(".:"):
            break
        if last in OPENING_BRACKETS and value.count(OPENING_BRACKETS[last]) >= value.count(last):
            break
        value = value[:-1]
    return value
