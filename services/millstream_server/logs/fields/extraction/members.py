"""Finds the members with a name in an object, or among the fields of any other layer."""

from typing import Any

from millstream_server.logs.fields.extraction.locations import Position
from millstream_server.logs.fields.parsing.json_object import RepeatedValues
from millstream_server.logs.fields.parsing.keys import MESSAGE

#: The objects whose members are also found by their bare names.
NESTED = ("attributes", "extra")
#: The same holds for a message that is an object, such as a structured body of OTLP.
ROOT_KEYS = (*NESTED, MESSAGE)

Fields = dict[str, Any]
Path = tuple[str, ...]
#: The keys that lead to a value, its position, and the value.
Member = tuple[Path, Position, Any]


def as_text(value: str | int | None) -> str:
    """Return a value as the text that a query compares."""
    return value if isinstance(value, str) else "null" if value is None else str(value).lower()


def roots_of(fields: Fields) -> list[tuple[Any, Path]]:
    """Return the objects and arrays of a layer in which a name is looked up, with their paths."""
    roots: list[tuple[Any, Path]] = [(fields, ())]
    for key in ROOT_KEYS:
        if key in fields:
            value = fields[key]
            if type(value) is dict or (isinstance(value, list) and key in NESTED):
                roots.append((value, (key,)))
    return roots


def first_keys(name: str) -> list[str]:
    """Return the keys with which the path to a name may begin, the shortest first."""
    return [name[:end] for end, character in enumerate(f"{name}.") if character == "."]


def members_named(name: str | None, root: Any, root_path: Path) -> list[Member]:
    """Return the values with a name within a value. A dot separates two keys or is part of a key.
    An array stands for each of its elements. The name None stands for the value itself."""
    if (
        type(root) is dict
        and name
        and name in root
        and "." not in name
        and not isinstance(root[name], list)
    ):
        return [((*root_path, name), Position.FIRST, root[name])]  # The usual case needs no stack.
    found = []
    pending = [(root, root_path, Position.FIRST, name)]
    while pending:
        value, path, position, rest = pending.pop()
        if type(value) is RepeatedValues:
            later = max(position, Position.REPEATED)
            pending += [(each, path, later, rest) for each in reversed(value[1:])]
            pending.append((value[0], path, position, rest))
        elif type(value) is list:
            pending += [(each, path, Position.ELEMENT, rest) for each in reversed(value)]
        elif rest is None:
            found.append((path, position, value))
        elif type(value) is dict:
            dot = -1
            while (dot := rest.find(".", dot + 1)) >= 0:
                key = rest[:dot]
                if key in value:
                    pending.append((value[key], (*path, key), position, rest[dot + 1 :]))
            if rest in value:
                pending.append((value[rest], (*path, rest), position, None))
    return found
