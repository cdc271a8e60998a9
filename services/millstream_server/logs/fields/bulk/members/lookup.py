"""Finds the members with a name in many layers, as ``members_named`` does in one."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np

from millstream_server.logs.columns.lists import Objects, identical_to, mask_of, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.members.flat import MISSING, Members
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.json_object import RepeatedValues
from millstream_server.logs.fields.members import NESTED, ROOT_KEYS, Path, first_keys, members_named
from millstream_server.logs.fields.places import Position

_LISTS = frozenset((list, RepeatedValues))


class MemberColumn(NamedTuple):
    """The values that some layers have at one path and position."""

    path: Path
    position: Position
    #: The index of each value's layer. An index may repeat.
    owners: Integers
    values: Objects


def columns_named(name: str, members: Members) -> Iterator[MemberColumn]:
    """Yield all values with a name."""
    pending: list[tuple[Members, Path, str]] = [(members, (), name)]
    if isinstance(members, JsonObjects) and members.implied:
        pending.append((members.implied, (), name))
    while pending:
        holders, path, rest = pending.pop()
        if rest in holders.keys:
            yield from _member(holders, (*path, rest))
        if not isinstance(holders, JsonObjects):
            continue
        steps = [(key, rest[len(key) + 1 :], True) for key in first_keys(rest)[:-1]]
        if not path:
            steps += [(key, rest, key in NESTED) for key in ROOT_KEYS]
        for key, inner_name, enters_arrays in steps:
            if key not in holders.keys:
                continue
            if enters_arrays:
                yield from _within_lists(inner_name, (*path, key), *holders.lists(key))
            inner = holders.inner(key)
            if inner is not None:
                pending.append((inner, (*path, key), inner_name))


def _member(holders: Members, path: Path) -> Iterator[MemberColumn]:
    listed = holders.values(path[-1])
    values = objects_of(listed, len(listed))
    types = set(map(type, listed))
    is_kept = (
        ~identical_to(listed, MISSING) if type(MISSING) in types else np.ones(len(listed), bool)
    )
    if types & _LISTS:
        lists = np.flatnonzero(mask_of(map(_LISTS.__contains__, map(type, listed))))
        yield from _within_lists(None, path, lists, values[lists].tolist())
        is_kept[lists] = False
    yield MemberColumn(path, Position.FIRST, np.flatnonzero(is_kept), values[is_kept])


def _within_lists(
    name: str | None, path: Path, owners: Integers, lists: list[Any]
) -> Iterator[MemberColumn]:
    found = defaultdict(list)
    for owner, elements in zip(owners.tolist(), lists, strict=True):
        for own_path, position, value in members_named(name, elements, path):
            found[own_path, position].append((owner, value))
    for (own_path, position), items in found.items():
        indexes, values = zip(*items, strict=True)
        yield MemberColumn(own_path, position, np.array(indexes), objects_of(values, len(values)))
