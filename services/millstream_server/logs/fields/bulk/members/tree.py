"""The members of many objects at any depth, as ``members_named`` sees them in one object.

In the layers ``{"a":1}``, ``{}`` and ``{"a":[2,{"b":3}]}``, the member ``a`` has three values,
whose *owners* are the layers 0, 2 and 2. The only object among them forms the subtree of ``a``.
"""

from collections.abc import Sequence, Set
from functools import cached_property
from itertools import repeat
from typing import Any, NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import Objects, identical_to, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.members.entries import ObjectEntries
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.extraction.locations import Position
from millstream_server.logs.fields.extraction.members import Fields, members_named
from millstream_server.logs.fields.parsing.json_object import RepeatedValues

_LISTS = frozenset((list, RepeatedValues))
_CONTAINERS = _LISTS | {dict}


class MemberValues(NamedTuple):
    """The values that some layers have at one path."""

    #: The index of each value's layer.
    owners: Integers
    #: None if every value has the position ``FIRST``.
    positions: Integers | None
    values: Objects

    @classmethod
    def of(cls, values: Sequence[Any]) -> "MemberValues":
        """Return one value for each layer."""
        return cls(np.arange(len(values)), None, objects_of(values, len(values)))

    def within(self, chosen: "Booleans | Integers | slice", values: Objects) -> "MemberValues":
        """Return other values with the owners and the positions of the chosen ones."""
        positions = None if self.positions is None else self.positions[chosen]
        return MemberValues(self.owners[chosen], positions, values)

    def only(self, chosen: "Booleans | slice") -> "MemberValues":
        """Return some of the values."""
        return self.within(chosen, self.values[chosen])

    def objects(self) -> "MemberTree":
        """Return the values that are objects."""
        return MemberTree(self.only(identical_to(list(map(type, self.values.tolist())), dict)))

    def flattened(self) -> tuple["MemberValues", bool]:
        """Omit ``MISSING``, and replace each list with its elements. Also returns whether any
        value is an object."""
        types = set(map(type, self.values.tolist()))
        if type(MISSING) in types:
            return self.only(~identical_to(self.values, MISSING)).flattened()
        if types.isdisjoint(_LISTS):
            return self, dict in types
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
        flat = self.within(np.array(indexes, np.intp), objects_of(values, len(values)))
        outer = first if flat.positions is None else flat.positions
        latest = np.maximum(np.array(positions, np.intp), outer, dtype=np.intp)
        return flat._replace(positions=latest).flattened()


class KeyEntries(NamedTuple):
    """The range that the members with one key have in an index."""

    start: int
    end: int
    #: Some value is an object or a list.
    has_containers: bool


class MemberTree:
    """Some objects at the same path."""

    def __init__(self, holders: MemberValues) -> None:
        self._holders = holders
        self.owners = holders.owners
        self.objects: Sequence[Fields] = holders.values.tolist()
        self._index: dict[str, KeyEntries] = {}
        # The members of all objects in the order of ``_index``.
        self._entries = holders
        self._flattened: dict[str, tuple[MemberValues, bool]] = {}
        self._subtrees: dict[tuple[str, bool], MemberTree] = {}

    @cached_property
    def keys(self) -> Set[str]:
        """The keys that the objects may have."""
        return self._index.keys() or set().union(*self.objects)

    def index(self) -> dict[str, KeyEntries]:
        """Sort the members by their keys. After this call, a key costs only its occurrences."""
        if not self._index:
            owners, codes, values, keys = ObjectEntries.of(self.objects)
            # NumPy sorts short integers in linear time.
            order = codes.astype(np.min_scalar_type(len(keys))).argsort(kind="stable")
            self._entries = self._holders.within(owners[order], values[order])
            bounds = [0, *np.bincount(codes).cumsum().tolist()]
            is_container = bytes(map(_CONTAINERS.__contains__, map(type, values)))
            has_containers = np.zeros(len(keys), bool)
            has_containers[codes[np.frombuffer(is_container, bool)]] = True
            ranges = map(KeyEntries, bounds, bounds[1:], has_containers.tolist())
            self._index = dict(zip(keys, ranges, strict=True))
        return self._index

    def values(self, key: str) -> list[Any]:
        """Return one member of each object, or ``MISSING``."""
        return list(map(dict.get, self.objects, repeat(key), repeat(MISSING)))

    def member(self, key: str) -> tuple[MemberValues, bool]:
        """Return the flattened values under one of ``keys``, and whether any is an object."""
        if key not in self._flattened:
            written = self.written(key)
            is_flat = self._index and not self._index[key].has_containers
            self._flattened[key] = (written, False) if is_flat else written.flattened()
        return self._flattened[key]

    def subtree(self, key: str, *, enters_arrays: bool = True) -> "MemberTree | None":
        """Return the objects under one of ``keys``, or None if there are none."""
        found, has_objects = self.member(key)
        if has_objects and (key, enters_arrays) not in self._subtrees:
            if not enters_arrays:
                found = self.written(key)
            self._subtrees[key, enters_arrays] = found.objects()
        return self._subtrees.get((key, enters_arrays))

    def written(self, key: str) -> MemberValues:
        """Return the values under one of ``keys``. Without an index, some may be ``MISSING``."""
        if not self._index:
            return self._holders._replace(values=objects_of(self.values(key), len(self.objects)))
        start, end, _ = self._index[key]
        return self._entries.only(slice(start, end))
