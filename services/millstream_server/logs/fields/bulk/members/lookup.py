"""Finds the members with a name in many layers, as ``members_named`` does in one."""

from collections.abc import Iterator, Set
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.coded_values import CodedValues
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.members.flat import Members, MemberTexts, TextMembers
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.bulk.members.tree import MemberTree, MemberValues
from millstream_server.logs.fields.extraction.locations import Position
from millstream_server.logs.fields.extraction.members import NESTED, ROOT_KEYS, Path, first_keys


class MemberColumn(NamedTuple):
    """The values that some layers have at one path and position."""

    path: Path
    position: Position
    #: The index of each value's layer. An index may repeat.
    owners: Integers
    values: CodedValues


def columns_named(name: str, members: Members) -> Iterator[MemberColumn]:
    """Yield all values with a name."""
    if not isinstance(members, JsonObjects):
        if name not in members.keys:
            return
        if isinstance(members, TextMembers):
            yield from text_columns(name, members.texts(name))
        else:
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


def text_columns(name: str, texts: MemberTexts) -> Iterator[MemberColumn]:
    """Yield the first text of each layer, and then any others."""
    owners, values = texts
    is_repeated = owners[1:] == owners[:-1]
    if np.count_nonzero(is_repeated):
        is_repeated = np.append(False, is_repeated)
        for position, chosen in ((Position.FIRST, ~is_repeated), (Position.REPEATED, is_repeated)):
            yield MemberColumn((name,), position, owners[chosen], values[chosen])
    elif len(owners):
        yield MemberColumn((name,), Position.FIRST, owners, values)


def may_have_keys(members: Members, keys: Set[str]) -> bool:
    """False if ``columns_named`` finds nothing for the names that have these ``first_keys``."""
    if not members.keys.isdisjoint(keys):
        return True
    if not isinstance(members, JsonObjects):
        return False
    return members.implied is not None or not members.keys.isdisjoint(ROOT_KEYS)


@lru_cache(maxsize=2048)  # Sealing asks each row group for the same few hundred names.
def _steps(name: str, is_root: bool) -> list[tuple[str, str, bool]]:
    """Return each key that may lead to a name, the rest of the name, and whether arrays count."""
    steps = [(key, name[len(key) + 1 :], True) for key in first_keys(name)[:-1]]
    return steps + [(key, name, key in NESTED) for key in ROOT_KEYS if is_root]


def _columns(path: Path, found: MemberValues) -> Iterator[MemberColumn]:
    values = CodedValues.of(found.values)
    if found.positions is None:
        yield MemberColumn(path, Position.FIRST, found.owners, values)
        return
    for position in Position:
        is_own = found.positions == position
        if is_own.any():
            yield MemberColumn(path, position, found.owners[is_own], values[is_own])
