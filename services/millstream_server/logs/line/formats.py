"""Parses the text of a line into fields. Only this module knows the syntax of a log format."""

import json
import re
from typing import Any

from millstream._search.deep_json import decode_json


class Number(str):
    """A JSON number as it was written, so the text that a query matches occurs in the record."""

    __slots__ = ()


_JSON = json.JSONDecoder(parse_int=Number, parse_float=Number, parse_constant=str, strict=False)
_PAIR = re.compile(r'(?<![\w.-])([\w.-]++)=(?:"([^"]*+)"|(\S*))')


def parse_structured(text: str) -> dict[str, Any] | None:
    """Return the fields of a line that consists only of fields, which is a JSON object. Returns
    None for any other line. Raises RecursionError if the line is nested too deeply."""
    if text.lstrip()[:1] != "{":
        return None
    try:
        fields: dict[str, Any] = decode_json(_JSON, text)
    except ValueError:
        return None
    return fields


def parse_plain_text(text: str) -> dict[str, Any]:
    """Return the ``name=value`` pairs in plain text. A repeated name has an array of values."""
    pairs: dict[str, list[str]] = {}
    for name, quoted, unquoted in _PAIR.findall(text):
        pairs.setdefault(name, []).append(quoted or unquoted)
    return {name: values if len(values) > 1 else values[0] for name, values in pairs.items()}
