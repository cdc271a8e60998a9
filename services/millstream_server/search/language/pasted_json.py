"""Reads a piece of a JSON line that was pasted into a query: an object, or one of its members."""

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

_JSON = json.JSONDecoder(parse_int=str, parse_float=str, parse_constant=str, strict=False)
_KEY = re.compile(r'(?:\{\s*+)?("(?:[^"\\]|\\.)++")\s*+:\s*+')
# A selection often includes the punctuation after the last value.
_END = re.compile(r'[}\]]*+(?:,(?=")|,?(?![^\s)]))')


class PastedJson(NamedTuple):
    """The values of a piece of JSON under their dotted names, and the position after it."""

    values: list[tuple[str, str]]
    end: int


def pasted_json_at(text: str, start: int) -> PastedJson | None:
    """Return the consecutive members that begin at ``start``, or None if there is no such JSON."""
    values: list[tuple[str, str]] = []
    end = at = start
    while key := _KEY.match(text, at):
        try:
            value, at = _JSON.raw_decode(text, key.end())
            leaves = list(_leaves(_JSON.decode(key[1]), value))
        except ValueError, RecursionError:
            break
        closing = _END.match(text, at)
        if not closing or not all(name.isprintable() for name, _ in leaves):
            break
        values += leaves
        end = closing.end()
        rest = text[end:].lstrip()
        at = len(text) - len(rest)
        if not closing[0].endswith(","):
            end = at + 1 if rest.startswith("}") else end
            break
    return PastedJson(values, end) if values else None


def _leaves(name: str, value: Any) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _leaves(f"{name}.{key}", inner)
    elif isinstance(value, list):
        for element in value:
            yield from _leaves(name, element)
    else:
        yield name, value if isinstance(value, str) else json.dumps(value)
