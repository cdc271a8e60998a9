"""Lists every name under which any of many lines may have a value."""

from collections.abc import Iterator
from itertools import chain

import numpy as np

from millstream_server.logs.columns import buffers
from millstream_server.logs.fields.bulk.members.flat import Members
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.possible_names import (
    KEYS_MAX,
    names_at,
    names_within,
    possible_names,
)

# Each key costs a pass over all objects, so objects with more keys are read one by one.
_COLUMNS_MAX = 100


def possible_names_in(lines: ParsedLines) -> set[str]:
    """Return at least the ``possible_names`` of all lines, except for the unread ones."""
    header_names = lines.raw.headers.distinct.array.values.field(0).unique()
    names = {name.decode("utf-8", "replace") for name in buffers.listed(header_names, b"")}
    holders = {group.members for group in chain.from_iterable(lines.layers.depths)}
    if len(lines.pairs.rows):
        names.update(lines.pairs.names)
        holders.update(lines.pairs.unsure[1])
    for members in holders:
        names.update(_names_of(members, ()))
    for row in np.flatnonzero(lines.layers.is_unsure & ~lines.is_unread).tolist():
        names |= possible_names(lines.line(row))
    return names


def _names_of(members: Members, parent: tuple[str, ...]) -> Iterator[str]:
    if not isinstance(members, JsonObjects):
        yield from members.keys
    elif len(members.keys) > _COLUMNS_MAX or len(parent) == KEYS_MAX:
        yield from names_within(members.objects, parent)
    else:
        for key in members.keys:
            path = (*parent, key)
            yield from names_at(path)
            yield from names_within(members.lists(key)[1], path)
            if inner := members.inner(key):
                yield from _names_of(inner, path)
