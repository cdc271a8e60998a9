"""Parses a line that is a JSON object."""

import json
import re
from collections.abc import Iterable
from typing import Any

import msgspec

from millstream_server.logs.fields.parsing.keys import BYTES_KEY
from millstream_server.logs.formats.json_flaws import without_flaws
from millstream_server.logs.formats.text import without_colours


class JsonNumber(str):
    """A JSON number as it was written, so the text that a query matches occurs in the record."""

    __slots__ = ()


class RepeatedValues(list[Any]):
    """The values of a name that occurs more than once."""

    __slots__ = ()


def gathered(pairs: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    """Return pairs as fields, without losing the values of a repeated name."""
    fields: dict[str, Any] = {}
    for name, value in pairs:
        if name not in fields:
            fields[name] = value
        elif type(fields[name]) is RepeatedValues:
            fields[name].append(value)
        else:
            fields[name] = RepeatedValues((fields[name], value))
    return fields


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    return fields if len(fields) == len(pairs) else gathered(pairs)


#: The escapes that need the exact decoder.
COLON_OR_ESCAPE = re.compile(r"\\u00(?:3[aA]|1[bB])")
_BYTES_ARRAY = re.compile(rf'{BYTES_KEY}"[\s:]++\[')
_FAST = msgspec.json.Decoder(float_hook=JsonNumber).decode
#: Encodes decoded JSON well enough to count its colons.
encode_colons = msgspec.json.Encoder(enc_hook=lambda number: 0).encode
_EXACT = json.JSONDecoder(
    parse_int=JsonNumber,
    parse_float=JsonNumber,
    parse_constant=str,
    strict=False,
    object_pairs_hook=_object,
)


def parse_object(text: str) -> dict[str, Any] | None:
    """Return the members of a JSON object, or None for any other text. A number is an ``int`` or a
    ``JsonNumber``. Raises RecursionError if the object is nested too deeply."""
    if text.lstrip()[:1] != "{":
        return None
    fields: dict[str, Any]
    try:
        fields = _FAST(text)
        # msgspec keeps only the last value of a repeated key. The result then lacks a colon, which
        # only an escaped colon could make up for.
        is_exact = encode_colons(fields).count(b":") == text.count(":")
    except ValueError, RecursionError:
        is_exact = False
    has_escapes = "\\" in text and COLON_OR_ESCAPE.search(text)
    if not is_exact or has_escapes:
        try:
            fields = _EXACT.decode(text)
        except ValueError:
            return None
        if has_escapes:
            _remove_colours(fields)
    return fields


def repaired_object(text: str) -> dict[str, Any] | None:
    """Like ``parse_object``, for a text that would be an object without its flaws."""
    # A search could not find the words in a malformed array of bytes.
    if text.lstrip(" \t")[:1] != "{" or _BYTES_ARRAY.search(text):
        return None
    repaired = without_flaws(text)
    return None if repaired == text else parse_object(repaired)


def _remove_colours(fields: dict[str, Any]) -> None:
    pending: list[Any] = [fields]
    while pending:
        container = pending.pop()
        for key, value in container.items() if type(container) is dict else enumerate(container):
            if type(value) is str:
                container[key] = without_colours(value)
            elif isinstance(value, dict | list):
                pending.append(value)
