"""Comparisons, defaults, and the functions of lists and maps."""

import json
import operator
import re
from collections.abc import Callable
from typing import Any

from millstream_server.logs.formats.text import without_surrogates
from millstream_server.search.logql.templates.functions.values import Value, member_of, type_name

_SURROGATE_ESCAPE = re.compile(r"\\u[dD][89a-fA-F]")


def equals(value: Value, other: Value, *more: Value) -> bool:
    """True if the first value equals any other one."""
    for each in (other, *more):
        if value is not None and each is not None:
            _check_comparable(value, each)
        if value == each:
            return True
    return False


def differs(value: Value, other: Value) -> bool:
    """True if two values are not equal."""
    return not equals(value, other)


def ordering(compare: Callable[[Any, Any], bool]) -> Callable[[Value, Value], bool]:
    """Return a function that compares two strings, integers or floating-point numbers."""

    def is_ordered(value: Value, other: Value) -> bool:
        _check_comparable(value, other)
        if type(value) not in (str, int, float):
            raise ValueError(f"a value of the type {type_name(type(value))} has no order")
        return compare(value, other)

    return is_ordered


def is_empty(value: Value) -> bool:
    """True for false, zero, nil, and a text, list or map without items."""
    return operator.not_(value)


def default(fallback: Value, value: Value = None) -> Value:
    """Return a value, or the fallback if it is empty."""
    return value or fallback


def length(value: Value) -> int:
    """Return the number of bytes or items."""
    if not isinstance(value, str | list | dict):
        raise ValueError(f"a value of the type {type_name(type(value))} has no length")
    return len(value.encode() if isinstance(value, str) else value)


def index(value: Value, *keys: Value) -> Value:
    """Return an item of nested lists and maps, or a byte of a text."""
    for key in keys:
        if isinstance(value, dict) and isinstance(key, str):
            value = member_of(value, key)
        elif isinstance(value, str | list) and type(key) is int:
            if not 0 <= key < length(value):
                raise ValueError(f"the index {key} is out of range")
            value = value.encode()[key] if isinstance(value, str) else value[key]
        else:
            raise ValueError(f"cannot index {type_name(type(value))} with {type_name(type(key))}")
    return value


def slice_of(value: Value, start: int = 0, end: int | None = None) -> Value:
    """Return a range of bytes or items, which must exist."""
    if not isinstance(value, str | list):
        raise ValueError(f"cannot slice {type_name(type(value))}")
    if not 0 <= start <= (length(value) if end is None else end) <= length(value):
        raise ValueError("an index is out of range")
    if isinstance(value, str):
        return value.encode()[start:end].decode(errors="replace")
    return value[start:end]


def from_json(text: str) -> Value:
    """Decode a document, or return nil if it is invalid. As in Go, every number is a float."""
    try:
        document: Value = json.loads(text, parse_int=float)
    except ValueError:
        return None
    if _SURROGATE_ESCAPE.search(text):
        document = json.loads(without_surrogates(json.dumps(document, ensure_ascii=False)))
    return document


def _check_comparable(value: Value, other: Value) -> None:
    if type(value) is not type(other):
        raise ValueError(
            f"cannot compare {type_name(type(value))} with {type_name(type(other))}; "
            "convert a label with int or float64"
        )
    if isinstance(value, list | dict):
        raise ValueError("cannot compare lists or maps")
