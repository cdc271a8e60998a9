"""Finds the members of many JSON objects from which LogQL's ``| json`` may take some labels.

The label ``user_id`` may come from ``{"user_id":7}``, ``{"user.id":7}`` or ``{"user":{"id":7}}``.
The keys that occur in any object determine the possible paths.
"""

from collections.abc import Iterable, Iterator
from itertools import repeat
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import strings_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import integers_of
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.loki.streams import NAMES_LENGTH_MAX, SHORT_LENGTH_MAX, sanitized


class LabelMember(NamedTuple):
    """One member of each object, at any depth."""

    #: The label that a string, number or boolean in this member gives.
    label: str
    path: tuple[str, ...]
    #: The objects in which the last key of the path is looked up.
    holders: JsonObjects


def label_members(objects: JsonObjects, labels: Iterable[str]) -> Iterator[LabelMember]:
    """Yield the members that give one of some labels, and those that may hold such a member."""
    return _members_within(objects, (), " ".join(("", *labels, "")))


def _members_within(
    objects: JsonObjects, outer: tuple[str, ...], labels: str
) -> Iterator[LabelMember]:
    """``labels`` has a space on both sides of each label."""
    for key in objects.keys:
        path = (*outer, key)
        name = "_".join(path)
        label = name and sanitized(name)
        may_hold = f" {sanitized(f'{name}_')}" in labels
        if may_hold or f" {label} " in labels:
            yield LabelMember(label, path, objects)
        if may_hold and (inner := objects.inner(key)):
            yield from _members_within(inner, path, labels)


def may_have_too_many_labels(values: pa.Array, among: Booleans) -> Booleans:
    """Return those of some lines whose names may exceed ``NAMES_LENGTH_MAX``. No name is longer
    than its line, and each member has a colon."""
    bounds, data, _ = strings_of(values)
    sizes = np.diff(bounds).astype(np.int64)
    found: Booleans = among & (sizes > SHORT_LENGTH_MAX)
    starts = bounds[:-1][found].tolist()
    ends = bounds[1:][found].tolist()
    colons = map(byte_kernels.count, repeat(data), repeat(b":"), starts, ends)
    found[found] = sizes[found] * integers_of(colons, len(starts)) > NAMES_LENGTH_MAX
    return found
