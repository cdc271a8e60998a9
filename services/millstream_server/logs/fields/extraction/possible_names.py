"""Lists every name under which a line may have a value, for readers that select fields by a pattern
of their names. ``bulk.names`` does so for many lines."""

from collections.abc import Iterable
from typing import Any

from millstream_server.logs.fields.extraction.members import ROOT_KEYS
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine

#: Deeper members are not listed. The value is arbitrary.
KEYS_MAX = 8


def possible_names(line: ParsedLine) -> set[str]:
    """Return the names in a line's layers, pairs and headers."""
    objects = [*(layer.fields for layer in line.layers), *line.pairs()]
    return names_within(objects).union(name for name, _ in line.headers)


def is_listed(name: str) -> bool:
    """True if ``possible_names`` has this name for every line with a value under it."""
    return name.count(".") < KEYS_MAX - 1


def names_within(values: Iterable[Any], path: tuple[str, ...] = ()) -> set[str]:
    """Return the names of the members within some values, which are all at one path."""
    paths = set()
    pending = [(value, path) for value in values]
    while pending:
        value, parent = pending.pop()
        if isinstance(value, list):
            pending += [(element, parent) for element in value]
        elif type(value) is dict and len(parent) < KEYS_MAX:
            pending += [(inner, (*parent, key)) for key, inner in value.items()]
        elif parent:
            paths.add(parent)
    return {name for each in paths for name in names_at(each)}


def names_at(path: tuple[str, ...]) -> list[str]:
    """Return the names of the member at a path."""
    has_bare_name = len(path) > 1 and path[0] in ROOT_KEYS
    return [".".join(path), *([".".join(path[1:])] if has_bare_name else [])]
