"""Encodes any Python value as one line of strictly valid JSON (RFC 8259)."""

import json
import math
import re
from collections.abc import Mapping
from typing import Any

# Strict parsers reject lone surrogates, and some readers treat the other three as line breaks.
_UNSAFE = re.compile("[\ud800-\udfff\x85\u2028\u2029]")
_DEPTH_MAX = 32
# Objects that refer to each other can be reached on exponentially many paths.
_CONTAINERS_MAX = 10_000


def encode(fields: Mapping[str, Any]) -> str:
    """Encode a JSON object. A part that JSON cannot represent becomes a string."""
    try:
        text = _dumps(fields)
    except Exception:  # noqa: BLE001 - the application's containers can raise anything
        text = _dumps({name: _Converter().convert(value) for name, value in fields.items()})
    return text if text.isascii() else _UNSAFE.sub(_escape, text)


def as_text(value: object) -> str:
    """Return ``str(value)``. If that raises, use ``repr``, and then the name of the type."""
    for convert in (str, repr):
        try:
            return convert(value)
        except Exception as error:  # noqa: BLE001 - whatever the application raises
            reason = type(error).__name__
    return f"<unprintable {type(value).__name__}: {reason}>"


_dumps = json.JSONEncoder(default=as_text, ensure_ascii=False, allow_nan=False).encode


def _escape(match: re.Match[str]) -> str:
    escape = f"\\u{ord(match[0]):04x}"
    # A surrogate becomes visible text, because its JSON escape would be invalid Unicode too.
    return f"\\{escape}" if match[0] >= "\ud800" else escape


class _Converter:
    """Converts one value into a value that the ``json`` module accepts."""

    def __init__(self) -> None:
        self._parents: list[int] = []
        self._containers = 0

    def convert(self, value: Any) -> Any:
        try:
            if isinstance(value, dict | list | tuple):
                return self._container(value)
            if isinstance(value, float) and not math.isfinite(value):
                return json.dumps(value)  # "NaN", "Infinity" or "-Infinity"
            _dumps(value)  # raises for an integer with too many digits
        except Exception:  # noqa: BLE001 - whatever the application raises
            return as_text(value)
        return value

    def _container(self, value: dict[Any, Any] | list[Any] | tuple[Any, ...]) -> Any:
        if id(value) in self._parents:
            return "<circular reference>"
        self._containers += 1
        if len(self._parents) >= _DEPTH_MAX or self._containers > _CONTAINERS_MAX:
            return f"<{type(value).__name__} of length {len(value)}>"
        self._parents.append(id(value))
        try:
            if not isinstance(value, dict):
                return [self.convert(item) for item in tuple(value)]
            converted: dict[str, Any] = {}
            for key, item in tuple(value.items()):
                converted[unused_name(field_name(key), converted)] = self.convert(item)
            return converted
        finally:
            self._parents.pop()


def field_name(key: object) -> str:
    """Return the name that a dictionary key has in JSON."""
    if isinstance(key, str):
        return key
    return json.dumps(key) if key is None or isinstance(key, bool | float) else as_text(key)


def unused_name(name: str, fields: Mapping[str, Any]) -> str:
    """Append underscores to a name until no field has it."""
    while name in fields:
        name += "_"
    return name
