"""Reads the same members from many objects, without running Python code for each object."""

from collections.abc import Hashable, Iterator, Mapping, Sequence, Set
from functools import cached_property, reduce
from itertools import repeat
from operator import attrgetter, iadd
from typing import Any

import msgspec
import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import identical_to, mask_of, objects_of
from millstream_server.logs.columns.parsing.members.flat import MISSING, MemberInputs
from millstream_server.logs.line.fields import NESTED, Fields
from millstream_server.logs.line.formats.json_object import JsonNumber
from millstream_server.logs.line.layers import MESSAGE

#: A member that is its own input, and has no members.
PlainValue = str | int | None
_OBJECT = object()
_EMPTY_ARRAY = object()
_UNCHANGED = {str, int, JsonNumber, type(None), type(MISSING)}
_SCALARS = {*_UNCHANGED, bool}
_NO_FIELDS: Fields = {}


class JsonObjects:
    """One object from each of some lines."""

    def __init__(
        self,
        objects: Sequence[Any],
        attributes: Mapping[str, str] | None = None,
        plain_keys: Set[str] = frozenset(),
        path: tuple[str, ...] = (),
    ) -> None:
        """The objects are dicts, or else structs with one of the ``attributes`` for each key. In
        structs, a member with one of the ``plain_keys`` can only be a ``PlainValue``."""
        self._plain_keys = plain_keys
        self._attributes = attributes
        self.objects = objects
        self._path = path
        self._members: dict[str, tuple[list[Any], set[type]]] = {}
        self._inner: dict[str, JsonObjects] = {}

    @cached_property
    def keys(self) -> set[str]:
        """The keys that the objects may have."""
        return set(self._attributes) if self._attributes else set().union(*self.objects)

    def without(self, indexes: set[int]) -> "JsonObjects":
        """Return the objects at the other indexes."""
        if not indexes:
            return self
        kept = list(self.objects)
        for index in sorted(indexes, reverse=True):
            del kept[index]
        return JsonObjects(kept, self._attributes, self._plain_keys, self._path)

    def values(self, key: str) -> list[Any]:
        """Return one member of each object, or ``MISSING``."""
        if key not in self.keys:
            return [MISSING] * len(self.objects)
        if self._attributes:
            return list(map(attrgetter(self._attributes[key]), self.objects))
        return list(map(dict.get, self.objects, repeat(key), repeat(MISSING)))

    def as_dict(self, index: int) -> Fields:
        """Return one object."""
        if not self._attributes:
            return dict(self.objects[index])
        members = zip(self._attributes, msgspec.structs.astuple(self.objects[index]), strict=True)
        return {key: value for key, value in members if value is not MISSING}

    def columns(self) -> dict[str, list[Any]] | None:
        """Return ``values`` for every key, or None for dicts, which may have any number of keys."""
        if not self._attributes:
            return None
        cells: list[Any] = reduce(iadd, map(msgspec.structs.astuple, self.objects), [])
        width = len(self._attributes)
        return {key: cells[index::width] for index, key in enumerate(self._attributes)}

    def inner(self, key: str) -> "JsonObjects | None":
        """Return the objects under a key, with an empty one for any other member. Returns None if
        there is no such object."""
        if key in self._plain_keys:
            return None
        values, types = self._member(key)
        if dict in types and key not in self._inner:
            inner = objects_of(values, len(values))
            inner[~identical_to(list(map(type, values)), dict)] = _NO_FIELDS
            self._inner[key] = JsonObjects(inner.tolist(), path=(*self._path, key))
        return self._inner.get(key)

    def containers(self, key: str) -> Mask:
        """Return the objects in which a member is an object or an array."""
        if key in self._plain_keys or self._member(key)[1] <= _SCALARS:
            return np.zeros(len(self.objects), bool)
        values, _ = self._member(key)
        return ~mask_of(map(_SCALARS.__contains__, map(type, values)))

    def places(self, names: Sequence[str]) -> Iterator[MemberInputs]:
        """Yield every place at which ``LineField.locate_in`` may find one of these names."""
        yield from self._places(names)
        for key in (*NESTED, MESSAGE):
            if key in self.keys:
                yield from self._places_within(key, names)

    def inputs(self, key: str) -> Sequence[Hashable]:
        """Return the input for one member of each object."""
        if self._attributes and key in self._plain_keys:
            return _StructMembers(self.objects, self._attributes[key])
        values, types = self._member(key)
        return values if types <= _UNCHANGED else list(map(_input, values))

    def _places(self, names: Sequence[str]) -> Iterator[MemberInputs]:
        for name in names:
            if name in self.keys:
                yield (*self._path, name), self.inputs(name)
            dot = -1
            while (dot := name.find(".", dot + 1)) >= 0:
                if name[:dot] in self.keys:
                    yield from self._places_within(name[:dot], [name[dot + 1 :]])

    def _places_within(self, key: str, names: Sequence[str]) -> Iterator[MemberInputs]:
        if key in self._plain_keys:
            return
        values, types = self._member(key)
        path = (*self._path, key)
        if any(issubclass(each, list) for each in types):
            yield path, [_input(value) if isinstance(value, list) else MISSING for value in values]
        if inner := self.inner(key):
            yield from inner._places(names)

    def _member(self, key: str) -> tuple[list[Any], set[type]]:
        if key not in self._members:
            values = self.values(key)
            self._members[key] = values, set(map(type, values))
        return self._members[key]


class _StructMembers(Sequence[Any]):
    """One member of each struct. The objects of a row group do not fit into the processor's cache,
    so each pass over them is slow. This view saves the pass that would build a list."""

    def __init__(self, structs: Sequence[Any], attribute: str) -> None:
        self._structs = structs
        self._member_of = attrgetter(attribute)

    def __len__(self) -> int:
        return len(self._structs)

    def __iter__(self) -> Iterator[Any]:
        return map(self._member_of, self._structs)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return list(map(self._member_of, self._structs[index]))
        return self._member_of(self._structs[index])


def _input(value: object) -> Hashable:
    if type(value) is bool:  # True would equal 1.
        return (value,)
    if isinstance(value, list):  # An array equals no other input, so its line is always parsed.
        return object() if value else _EMPTY_ARRAY
    return _OBJECT if type(value) is dict else value
