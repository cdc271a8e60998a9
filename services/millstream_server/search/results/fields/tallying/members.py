"""Turns many objects into columns of their values, without running Python code for each value."""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import chain, repeat
from operator import countOf
from typing import Any, NamedTuple

from msgspec import UNSET

from millstream_server.logs.line.fields import NESTED, as_text
from millstream_server.logs.line.layers import MESSAGE

NAME_LENGTH_MAX = 200
#: Members are named without these prefixes, which a query also accepts.
PREFIXES = tuple(f"{key}." for key in (*NESTED, MESSAGE))
# This many rows usually show that a key is optional.
_SAMPLE_ROWS = 16


class Part(NamedTuple):
    """A part of a record that has fields, such as a layer or the headers."""

    #: Differs between the parts of one record.
    place: Hashable
    #: False if numbers are written as text.
    has_types: bool = False
    #: These names, and the names within them, only repeat other fields.
    duplicates: tuple[str, ...] = ()
    #: Its values count only if no other part has the name, even as an object.
    is_uncertain: bool = False


class Member(NamedTuple):
    """The values of one type that some lines have in the same place."""

    part: Part
    path: tuple[str, ...]
    #: The name under which a query finds the values.
    name: str
    rows: Sequence[int]
    #: One for each row. Booleans are converted to text.
    values: Sequence[Any]
    kind: type
    #: The class of the outermost list around the values. Within a list, rows may repeat.
    within: type | None = None

    @property
    def is_duplicate(self) -> bool:
        """True if the part's format shows these values under another name."""
        return any(f"{self.name}.".startswith(f"{name}.") for name in self.part.duplicates)


def members_of(part: Part, rows: Sequence[int], objects: Sequence[Any]) -> Iterator[Member]:
    """Yield the innermost members of one object for each row. A member whose name is already too
    long is not opened."""
    return _innermost([Member(part, (), "", rows, objects, dict)])


def members_in_columns(
    part: Part, rows: Sequence[int], columns: dict[str, list[Any]]
) -> Iterator[Member]:
    """Like ``members_of``, given the value or ``UNSET`` that each row has for each key."""
    indexes = list(range(len(rows)))
    is_whole = rows == indexes
    for key, column in columns.items():
        if UNSET not in column[:_SAMPLE_ROWS] and _has_one_type(column):
            groups: Iterable[_Group] = [(type(column[0]), rows, column)]
        else:
            present = [index for index in indexes if column[index] is not UNSET]
            own = present if is_whole else [rows[index] for index in present]
            groups = _by_type(own, [column[index] for index in present])
        for kind, own_rows, values in groups:
            yield from _innermost([Member(part, (key,), key, own_rows, values, kind)])


def _innermost(pending: list[Member]) -> Iterator[Member]:
    while pending:
        member = pending.pop()
        if len(member.name) > NAME_LENGTH_MAX:
            yield member
        elif member.kind is dict:
            pending += _in_objects(member)
        elif issubclass(member.kind, list):
            pending += _in_lists(member)
        elif member.kind is bool:
            yield member._replace(values=list(map(as_text, member.values)))
        else:
            yield member


def is_constant(column: Sequence[Any]) -> bool:
    """True if there are values, and all are equal. Comparing them is faster than hashing them."""
    return bool(column) and column[0] == column[-1] and column.count(column[0]) == len(column)


def _in_objects(outer: Member) -> Iterator[Member]:
    part = outer.part
    path = outer.path
    within = outer.within
    is_root = not path or (len(path) == 1 and path[0] in NESTED)
    prefix = "" if is_root or (path == (MESSAGE,) and not within) else f"{outer.name}."
    for keys, rows, objects in _grouped(map(tuple, outer.values), outer.rows, outer.values):
        for key, column in zip(keys, zip(*map(dict.values, objects), strict=True), strict=True):
            for kind, own_rows, values in _by_type(rows, column):
                yield Member(part, (*path, key), prefix + key, own_rows, values, kind, within)


def _in_lists(outer: Member) -> Iterator[Member]:
    rows = list(chain.from_iterable(map(repeat, outer.rows, map(len, outer.values))))
    within = outer.within or outer.kind
    for kind, own_rows, values in _by_type(rows, list(chain.from_iterable(outer.values))):
        yield outer._replace(rows=own_rows, values=values, kind=kind, within=within)


_Group = tuple[Any, Sequence[int], Sequence[Any]]


def _has_one_type(values: Sequence[Any]) -> bool:
    return bool(values) and countOf(map(type, values), type(values[0])) == len(values)


def _by_type(rows: Sequence[int], values: Sequence[Any]) -> Iterable[_Group]:
    if _has_one_type(values):
        return [(type(values[0]), rows, values)]
    return _grouped(map(type, values), rows, values)


def _grouped(
    keys: Iterable[Hashable], rows: Sequence[int], values: Sequence[Any]
) -> Iterator[_Group]:
    groups = defaultdict(list)
    for index, key in enumerate(keys):
        groups[key].append(index)
    for key, indexes in groups.items():
        yield key, [rows[index] for index in indexes], [values[index] for index in indexes]
