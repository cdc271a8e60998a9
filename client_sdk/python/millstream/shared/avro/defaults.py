"""Converts the default of an Avro field from its JSON notation, and so validates it."""

from contextlib import suppress
from typing import Any

from millstream.shared.avro.logical_types import INTEGER_RANGES, NOT_FINITE
from millstream.shared.avro.reading import is_tagged
from millstream.shared.avro.schemas import Node

_PLAIN_TYPES = {"null": type(None), "boolean": bool, "string": str}


class InvalidDefaultError(ValueError):
    """A default does not have its field's type."""


class DefaultConverter:
    """Converts defaults to the values that a ``datum_reader`` returns."""

    def in_union(self, union: Node, index: int, datum: Any) -> Any:
        """Return the value of a union, given that of the first branch which fits."""
        return {f"b{index}": datum} if is_tagged(union) else datum

    def count_steps(self, count: int, depth: int) -> None:
        """Do nothing. The registry rejects a default that takes too many steps."""

    def datum(self, node: Node, value: Any, depth: int = 0) -> Any:
        """Convert a value of a type. Raises InvalidDefaultError."""
        self.count_steps(1, depth)
        match node["type"], value:
            case "union", _:
                for index, branch in enumerate(node["branches"]):
                    with suppress(InvalidDefaultError):
                        return self.in_union(node, index, self.datum(branch, value, depth))
            case "array", list():
                return [self.datum(node["items"], item, depth + 1) for item in value]
            case "map", dict():
                return {key: self.datum(node["values"], value[key], depth + 1) for key in value}
            case "record", dict():
                return {
                    field["name"]: self.datum(field["type"], _member(value, field), depth + 1)
                    for field in node["fields"]
                }
            case "bytes" | "fixed" as kind, str():
                self.count_steps(len(value) // 100, depth)
                # In JSON, Avro writes each byte as the character with that code point.
                data = value.encode("latin-1", "ignore")
                if len(data) == len(value) and (kind == "bytes" or len(data) == node["size"]):
                    return data
            case "enum", _:
                self.count_steps(len(node["symbols"]) // 100, depth)
                if value in node["symbols"]:
                    return value
            case "int" | "long" as kind, _:
                if type(value) is int and value in INTEGER_RANGES[kind]:
                    return value
            case "float" | "double", _:
                if type(value) in (int, float) or value in NOT_FINITE:
                    return float(value)
            case kind, _ if type(value) is _PLAIN_TYPES.get(kind):
                return value
        raise InvalidDefaultError


def _member(record: dict[str, Any], field: Node) -> Any:
    if field["name"] not in record and "default" not in field:
        raise InvalidDefaultError
    return record.get(field["name"], field.get("default"))
