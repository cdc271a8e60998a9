"""Recognizes the JSON formats of many objects, as ``object_layer`` does for one."""

from collections.abc import Iterator, Sequence
from itertools import repeat

import numpy as np

from millstream_server.logs.columns.lists import (
    Objects,
    are_texts,
    booleans_of,
    identical_to,
    objects_of,
)
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, groups_of
from millstream_server.logs.fields.bulk.members.flat import MISSING, Members
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.parsing.json_access import access_formats, implied_fields
from millstream_server.logs.fields.parsing.layers import (
    JSON,
    KEYED_ROWS,
    MESSAGE_KEYS,
    object_layer,
    status_rank,
)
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
        yield _with_access_lines(remaining, objects)


def _with_access_lines(group: LayerGroup, objects: JsonObjects) -> LayerGroup:
    """Set the implied fields of the objects in a group, and return the group with their ranks."""
    formats = access_formats(objects.keys)
    if not formats:
        return group
    members = objects_of(objects.objects, len(objects.objects))[group.indexes]
    implied = objects_of(repeat({}), len(objects.objects))
    ranks = objects_of(repeat(None), len(members))
    for row in reversed(formats):  # The first format that fits applies.
        keys = {key for key in row.markers + row.request_keys if key in objects.keys}
        has_keys = group.having(row.codes.group) & ~booleans_of(map(keys.isdisjoint, members))
        found = objects_of(map(implied_fields, repeat(row), members[has_keys]), int(has_keys.sum()))
        is_access = ~identical_to(found, None)
        own = np.flatnonzero(has_keys)[is_access]
        implied[group.indexes[own]] = found[is_access]
        ranks[own] = objects_of(
            map(status_rank, repeat(row), members[own], group.inner[own]), len(own)
        )
    objects.implied = JsonObjects(implied.tolist())
    ranks[identical_to(ranks, None)] = MISSING
    return group._replace(ranks=ranks)


def with_messages(row: Format, rows: Integers, members: Members) -> LayerGroup:
    """Return the layers whose inner text is the first text under one of the keys of a message."""
    messages: Objects = np.full(len(rows), None, object)
    keys: Sequence[str] = [key for key in MESSAGE_KEYS if key in members.keys]
    for key in reversed(keys):
        values = members.values(key)
        messages = np.where(are_texts(values), objects_of(values, len(rows)), messages)
    return LayerGroup(row, rows, members, np.arange(len(rows)), messages)
