"""Converts the bare values that fastavro has read into the values of the text."""

from collections.abc import Callable
from typing import Any
from uuid import UUID

from millstream.shared.avro.logical_types import (
    FRACTION_DIGITS,
    INSTANTS,
    TIMES_OF_DAY,
    logical_type,
)
from millstream.shared.avro.reading import datum_reader, is_tagged
from millstream.shared.avro.schemas import Node
from millstream_server.schemas.decoding import scalars

#: Converts a value, and may modify it. None stands for a value that needs no conversion.
Convert = Callable[[Any], Any]

_DAY_S = 86_400
_BIG_DECIMAL: Node = {
    "type": "record",
    "fields": [
        {"name": "unscaled", "type": {"type": "bytes"}},
        {"name": "scale", "type": {"type": "int"}},
    ],
}


def converter(node: Node, records: dict[int, Convert | None]) -> Convert | None:
    """Return the conversion of a type. ``records`` has those of the records so far."""
    match node["type"]:
        case "record":
            return records[id(node)] if id(node) in records else _record(node, records)
        case "union":
            return _union(node, [converter(branch, records) for branch in node["branches"]])
        case "array":
            item = converter(node["items"], records)
            return item and (lambda items: list(map(item, items)))
        case "map":
            value = converter(node["values"], records)
            return value and (lambda pairs: {key: value(one) for key, one in pairs.items()})
    return _scalar(node)


def _record(node: Node, records: dict[int, Convert | None]) -> Convert | None:
    steps: list[tuple[str, Convert]] = []

    def convert(datum: dict[str, Any]) -> dict[str, Any]:
        for name, step in steps:
            datum[name] = step(datum[name])
        return datum

    records[id(node)] = convert
    converted = [(field["name"], converter(field["type"], records)) for field in node["fields"]]
    steps += [(name, step) for name, step in converted if step]
    if not steps:
        records[id(node)] = None
    return records[id(node)]


def _union(node: Node, branches: list[Convert | None]) -> Convert | None:
    if not is_tagged(node):
        only = next(filter(None, branches), None)
        return only and (lambda datum: None if datum is None else only(datum))
    by_tag = {f"b{index}": branch for index, branch in enumerate(branches)}

    def convert(datum: dict[str, Any]) -> Any:
        tag, value = datum.popitem()
        branch = by_tag[tag]
        return branch(value) if branch else value

    return convert


def _scalar(node: Node) -> Convert | None:
    match node["type"], logical_type(node):
        case "double", _:
            return scalars.double
        case "float", _:
            return scalars.single
        case _, "decimal":
            scale = node.get("scale", 0)
            return lambda unscaled: scalars.decimal(unscaled, scale)
        case _, "big-decimal":
            read = datum_reader(_BIG_DECIMAL)
            return lambda data: scalars.decimal(**read(data))
        case "fixed", "uuid":
            return lambda data: str(UUID(bytes=data))
        case _, "date":
            return _date
        case _, str(name) if name in TIMES_OF_DAY:
            return _time_of_day(10 ** FRACTION_DIGITS[name])
        case _, str(name) if name in FRACTION_DIGITS:
            return _timestamp(10 ** FRACTION_DIGITS[name], "Z" if name in INSTANTS else "")
    return None


# A time that is out of range stays the stored number. The largest long often stands for "never".


def _date(days: int) -> str | int:
    text = scalars.date_and_time(days * _DAY_S, 0)
    return text.partition("T")[0] if text else days


def _time_of_day(per_second: int) -> Convert:
    timestamp = _timestamp(per_second, "")
    day = _DAY_S * per_second
    return lambda count: timestamp(count).partition("T")[2] if 0 <= count < day else count


def _timestamp(per_second: int, zone: str) -> Convert:
    unit_nanos = scalars.NANOS_PER_SECOND // per_second

    def convert(count: int) -> str | int:
        text = scalars.date_and_time(count // per_second, count % per_second * unit_nanos)
        return text + zone if text else count

    return convert
