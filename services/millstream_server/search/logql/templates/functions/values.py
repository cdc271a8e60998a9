"""The values of templates, and the way in which Go prints them."""

import math
from decimal import Decimal
from typing import Any

from millstream_server.search.logql.templates.functions.times import Time, format_time

#: Lists and dictionaries come from ``fromJson``, and None is Go's ``nil``.
Value = str | int | float | bool | Time | list[Any] | dict[str, Any] | None

_TIME_LAYOUT = "2006-01-02 15:04:05.999999999 -0700 MST"
_TYPE_NAMES: dict[type, str] = {
    str: "string",
    int: "int",
    float: "float64",
    bool: "bool",
    Time: "time.Time",
    list: "[]interface {}",
    dict: "map[string]interface {}",
    type(None): "<nil>",
}


class LabelMap(dict[str, Any]):
    """The labels of a line. A missing label is an empty text."""

    def __missing__(self, name: str) -> str:
        return ""


def type_name(kind: type) -> str:
    """Return Go's name for the type of a value."""
    return "map[string]string" if kind is LabelMap else _TYPE_NAMES[kind]


def member_of(members: dict[str, Any], name: str) -> Value:
    """Return a label or a member of a JSON object, which may be missing."""
    found: Value = members[name] if isinstance(members, LabelMap) else members.get(name)
    return found


def text_of(value: Value) -> str:
    """Return a value as Go's ``%v`` prints it."""
    match value:
        case str():
            return value
        case bool():
            return "true" if value else "false"
        case int():
            return str(value)
        case float():
            return _shortest(value)
        case Time():
            return format_time(value, _TIME_LAYOUT)
        case list():
            return f"[{' '.join(map(text_of, value))}]"
        case dict():
            return f"map[{' '.join(f'{key}:{text_of(value[key])}' for key in sorted(value))}]"
    return "<nil>"


def _shortest(number: float) -> str:
    if math.isnan(number):
        return "NaN"
    if math.isinf(number):
        return "+Inf" if number > 0 else "-Inf"
    decimal = Decimal(repr(number)).normalize()
    if -4 <= decimal.adjusted() < 6:
        return f"{decimal:f}"
    digits, _, exponent = f"{decimal:e}".partition("e")
    return f"{digits}e{int(exponent):+03}"
