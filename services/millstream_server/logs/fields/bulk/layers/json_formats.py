"""Recognizes the JSON formats of many objects, as ``object_layer`` does for one."""

from collections.abc import Iterator, Sequence

import numpy as np

from millstream_server.logs.columns.lists import Objects, are_texts, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, groups_of
from millstream_server.logs.fields.bulk.members.flat import Members
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.layers import JSON, KEYED_ROWS, MESSAGE_KEYS, object_layer
from millstream_server.logs.formats.rows import Format


def json_groups(rows: Integers, objects: JsonObjects) -> Iterator[LayerGroup]:
    """Yield the layers of some objects. ``rows`` has the row of each object."""
    remaining = with_messages(JSON, rows, objects)
    for key, keys, row in KEYED_ROWS:
        if not keys <= objects.keys:
            continue
        has_keys = np.all([remaining.having(each) for each in keys], axis=0)
        keyed = remaining.only(has_keys)
        remaining = remaining.only(~has_keys)
        wrapped = keyed.values(key)
        is_wrapper = are_texts(wrapped) & row.is_wrapper
        if is_wrapper.any():
            yield keyed._replace(format=row, inner=wrapped).only(is_wrapper)
        others = keyed.only(~is_wrapper)
        layers = [object_layer(dict(objects.objects[index])) for index in others.indexes.tolist()]
        yield from groups_of(others.rows, layers)
    if len(remaining.rows):
        yield remaining


def with_messages(row: Format, rows: Integers, members: Members) -> LayerGroup:
    """Return the layers whose inner text is the first text under one of the keys of a message."""
    messages: Objects = np.full(len(rows), None, object)
    keys: Sequence[str] = [key for key in MESSAGE_KEYS if key in members.keys]
    for key in reversed(keys):
        values = members.values(key)
        messages = np.where(are_texts(values), objects_of(values, len(rows)), messages)
    return LayerGroup(row, rows, members, np.arange(len(rows)), messages)
