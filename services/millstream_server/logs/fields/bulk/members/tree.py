"""The members of many objects at any depth, as ``members_named`` sees them in one object.

In the layers ``{"a":1}``, ``{}`` and ``{"a":[2,{"b":3}]}``, the member ``a`` has three values,
whose *owners* are the layers 0, 2 and 2. The only object among them forms the subtree of ``a``.
"""

from collections import defaultdict
from collections.abc import Sequence, Set
from functools import cached_property
from itertools import compress, repeat
from typing import Any, NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import identical_to
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.json_object import RepeatedValues
from millstream_server.logs.fields.members import Fields, members_named
from millstream_server.logs.fields.places import Position

_LISTS = frozenset((list, RepeatedValues))


class MemberValues(NamedTuple):
    """The values that some layers have at one path."""

    #: The index of each value's layer.
    owners: Integers
    #: None if every value has the position ``FIRST``.
    positions: Integers | None
    values: Sequence[Any]

    @classmethod
    def of(cls, values: Sequence[Any]) -> "MemberValues":
        """Return one value for each layer."""
        return cls(np.arange(len(values)), None, values)

    def within(self, chosen: "Mask | Integers", values: Sequence[Any]) -> "MemberValues":
        """Return other values with the owners and the positions of the chosen ones."""
        positions = None if self.positions is None else self.positions[chosen]
        return MemberValues(self.owners[chosen], positions, values)

    def only(self, is_kept: Mask) -> "MemberValues":
        """Return some of the values."""
        return self.within(is_kept, list(compress(self.values, is_kept.tolist())))

    def objects(self) -> "MemberTree":
        """Return the values that are objects."""
        return MemberTree(self.only(identical_to(list(map(type, self.values)), dict)))

    def flattened(self) -> tuple["MemberValues", set[type]]:
        """Omit ``MISSING``, and replace each list with its elements. Also returns their types."""
        types = set(map(type, self.values))
        if type(MISSING) in types:
            return self.only(~identical_to(self.values, MISSING)).flattened()
        if types.isdisjoint(_LISTS):
            return self, types
        indexes: list[int] = []
        positions: list[int] = []
        values = []
        first = Position.FIRST
        for index, value in enumerate(self.values):
            found = (
                members_named(None, value, ()) if type(value) in _LISTS else [((), first, value)]
            )
            for _, position, element in found:
                indexes.append(index)
                positions.append(position)
                values.append(element)
        flat = self.within(np.array(indexes, np.intp), values)
        outer = first if flat.positions is None else flat.positions
        return flat._replace(positions=np.maximum(np.array(positions, np.intp), outer)).flattened()


class MemberTree:
    """Some objects at the same path."""

    def __init__(self, holders: MemberValues) -> None:
        self._holders = holders
        self.owners = holders.owners
        self.objects: Sequence[Fields] = holders.values
        self._index: dict[str, tuple[list[int], list[Any]]] = {}
        self._flattened: dict[str, tuple[MemberValues, set[type]]] = {}
        self._subtrees: dict[tuple[str, bool], MemberTree] = {}

    @cached_property
    def keys(self) -> Set[str]:
        """The keys that the objects may have."""
        return self._index.keys() or set().union(*self.objects)

    def index(self) -> dict[str, tuple[list[int], list[Any]]]:
        """Return the indexes of the objects with each key, and their values. After this call, a
        rare key costs only its occurrences."""
        if not self._index:
            index: dict[str, tuple[list[int], list[Any]]] = defaultdict(lambda: ([], []))
            for number, fields in enumerate(self.objects):
                for key, value in fields.items():
                    numbers, values = index[key]
                    numbers.append(number)
                    values.append(value)
            self._index = index
        return self._index

    def values(self, key: str) -> list[Any]:
        """Return one member of each object, or ``MISSING``."""
        return list(map(dict.get, self.objects, repeat(key), repeat(MISSING)))

    def member(self, key: str) -> tuple[MemberValues, set[type]]:
        """Return the flattened values under one of ``keys``, and their types."""
        if key not in self._flattened:
            self._flattened[key] = self._written(key).flattened()
        return self._flattened[key]

    def subtree(self, key: str, *, enters_arrays: bool = True) -> "MemberTree | None":
        """Return the objects under one of ``keys``, or None if there are none."""
        found, types = self.member(key)
        if dict in types and (key, enters_arrays) not in self._subtrees:
            if not enters_arrays:
                found = self._written(key)
            self._subtrees[key, enters_arrays] = found.objects()
        return self._subtrees.get((key, enters_arrays))

    def _written(self, key: str) -> MemberValues:
        if not self._index:
            return self._holders._replace(values=self.values(key))
        numbers, values = self._index[key]
        if len(numbers) == len(self.objects):
            return self._holders._replace(values=values)
        return self._holders.within(np.array(numbers), values)
