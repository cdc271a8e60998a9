"""The texts under which values are counted.

A value counts as it is written, and a group has all notations of a number, such as ``1`` and
``1.0``. The versions ``"2.1"`` and ``"2.10"`` are different groups, but the JSON number ``2.10``
belongs to the group of ``2.1``. It therefore counts in the notation of ``marked``, until the broker
names the finished group.
"""

from typing import Any

from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.own_values.values import LineValues
from millstream_server.logs.fields.parsing.json_object import JsonNumber
from millstream_server.logs.fields.parsing.numbers import marked


def is_json_number(value: Any) -> bool:
    """True if a value is a number by its type, and not only by its text."""
    return type(value) in (int, JsonNumber)


def counted_text(value: Any) -> str:
    """Return the text for a value other than a known level or an object."""
    return marked(value) if type(value) is JsonNumber else as_text(value)


def counted_texts(values: LineValues) -> list[str]:
    """Return the text for each own value of a line."""
    return list(map(counted_text, values.own_texts))
