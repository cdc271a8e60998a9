"""Finds the members with a name in many layers, as ``members_named`` does in one."""

from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from millstream_server.logs.columns.lists import Objects
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.members.flat import Members
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.bulk.members.tree import MemberTree, MemberValues
from millstream_server.logs.fields.members import NESTED, ROOT_KEYS, Path, first_keys
from millstream_server.logs.fields.places import Position


class MemberColumn(NamedTuple):
    """The values that some layers have at one path and position."""

    path: Path
    position: Position
    #: The index of each value's layer. An index may repeat.
    owners: Integers
    values: Objects


def columns_named(name: str, members: Members) -> Iterator[MemberColumn]:
    """Yield all values with a name."""
    if not isinstance(members, JsonObjects):
        if name in members.keys:
            yield from _columns((name,), MemberValues.of(members.values(name)).flattened()[0])
        return
    pending: list[tuple[MemberTree, Path, str]] = [(members, (), name)]
    if members.implied:
        pending.append((members.implied, (), name))
    while pending:
        tree, path, rest = pending.pop()
        if rest in tree.keys:
            yield from _columns((*path, rest), tree.member(rest)[0])
        for key, inner_name, enters_arrays in _steps(rest, not path):
            if key in tree.keys and (inner := tree.subtree(key, enters_arrays=enters_arrays)):
                pending.append((inner, (*path, key), inner_name))


@lru_cache(maxsize=64)  # The size is arbitrary. All groups of layers ask for the same name in turn.
def _steps(name: str, is_root: bool) -> list[tuple[str, str, bool]]:
    """Return each key that may lead to a name, the rest of the name, and whether arrays count."""
    steps = [(key, name[len(key) + 1 :], True) for key in first_keys(name)[:-1]]
    return steps + [(key, name, key in NESTED) for key in ROOT_KEYS if is_root]


def _columns(path: Path, found: MemberValues) -> Iterator[MemberColumn]:
    values = found.values
    if found.positions is None:
        yield MemberColumn(path, Position.FIRST, found.owners, values)
        return
    for position in Position:
        is_own = found.positions == position
        if is_own.any():
            yield MemberColumn(path, position, found.owners[is_own], values[is_own])
