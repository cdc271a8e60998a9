"""Writes the statements of many objects that have no message.

``{"user": 7, "request": {"method": "GET"}}`` has the outline ``{request.method=GET, request,
user}``: the members that say what happened, at any depth, and the other top-level keys.
"""

from itertools import repeat

import numpy as np

from millstream_server.logs.columns.lists import (
    Objects,
    are_texts,
    booleans_of,
    identical_to,
    numbered,
    objects_of,
)
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup
from millstream_server.logs.fields.bulk.members.entries import ObjectEntries
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.patterns.signatures import (
    OUTLINE_DEPTH_MAX,
    TELLING_MEMBER,
    is_telling,
    outline,
)


def outlines_of(group: LayerGroup) -> Objects:
    """Return ``ShownParts.statement`` for layers of JSON without a message."""
    objects = _bodies(group)
    indexes = np.arange(len(objects))
    parents = objects_of(repeat(""), len(objects))
    # The texts for the members, and the index of the layer of each.
    texts = []
    text_indexes: list[Integers] = []
    for depth in range(OUTLINE_DEPTH_MAX):
        entries = ObjectEntries.of(objects.tolist())
        keys = objects_of(entries.keys, len(entries.keys))[entries.key_codes]
        is_shown = booleans_of(map(is_telling, entries.keys))[entries.key_codes]
        is_shown[is_shown] = are_texts(entries.values[is_shown])
        owners = entries.owners[is_shown]
        shown = map(
            TELLING_MEMBER.format, parents[owners], keys[is_shown], entries.values[is_shown]
        )
        texts.append(objects_of(shown, len(owners)))
        text_indexes.append(indexes[owners])
        if depth == 0:
            is_named = ~is_shown
            texts.append(keys[is_named])
            text_indexes.append(entries.owners[is_named])
        is_object = identical_to(list(map(type, entries.values)), dict)
        objects = entries.values[is_object]
        indexes = indexes[entries.owners[is_object]]
        parents = keys[is_object] + "."
    owners = np.concatenate(text_indexes)
    order = owners.argsort(kind="stable")
    ordered = tuple(np.concatenate(texts)[order].tolist())
    bounds = owners[order].searchsorted(np.arange(len(group.rows) + 1)).tolist()
    own_texts = map(ordered.__getitem__, map(slice, bounds, bounds[1:]))
    codes, distinct = numbered(own_texts, len(group.rows))
    return objects_of(map(outline, distinct), len(distinct))[codes]


def _bodies(group: LayerGroup) -> Objects:
    """Return ``ShownParts.body`` for each layer."""
    members = group.members
    assert isinstance(members, JsonObjects)  # A layer of any other format has a message.
    objects = objects_of(members.objects, len(members.objects))[group.indexes]
    messages = group.values(MESSAGE)
    return np.where(identical_to(list(map(type, messages)), dict), messages, objects)
