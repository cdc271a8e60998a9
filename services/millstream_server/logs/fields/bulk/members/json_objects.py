"""Reads the same members from many objects, without running Python code for each object."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import booleans_of, objects_of
from millstream_server.logs.fields.bulk.members.tree import MemberTree, MemberValues
from millstream_server.logs.fields.extraction.members import Fields
from millstream_server.logs.fields.parsing.json_object import RepeatedValues

_NO_FIELDS: Fields = {}


class JsonObjects(MemberTree):
    """One object from each of some lines."""

    def __init__(self, objects: Sequence[Fields]) -> None:
        super().__init__(MemberValues.of(objects))
        #: ``Layer.implied`` for each object, if any of them is an access line.
        self.implied: JsonObjects | None = None
        self._members: dict[str, list[Any]] = {}
        self._types: dict[str, set[type]] = {}
        self._inner: dict[str, JsonObjects] = {}

    def values(self, key: str) -> list[Any]:
        """Return one member of each object, or ``MISSING``."""
        if key not in self._members:
            self._members[key] = super().values(key)
        return self._members[key]

    def inner(self, key: str) -> "JsonObjects | None":
        """Return the objects under a key, with an empty one for any other member. Returns None if
        there is no such object."""
        if key not in self._inner and dict in self._types_of(key):
            inner = objects_of(self.values(key), len(self.objects))
            inner[~self._having_type(key, {dict})] = _NO_FIELDS
            self._inner[key] = JsonObjects(inner.tolist())
        return self._inner.get(key)

    def containers(self, key: str) -> Booleans:
        """Return the objects in which a member is an object or an array."""
        return self._having_type(key, {dict, list, RepeatedValues})

    def _having_type(self, key: str, types: set[type]) -> Booleans:
        if types.isdisjoint(self._types_of(key)):
            return np.zeros(len(self.objects), bool)
        return booleans_of(map(types.__contains__, map(type, self.values(key))))

    def _types_of(self, key: str) -> set[type]:
        if key not in self._types:
            self._types[key] = set(map(type, self.values(key)))
        return self._types[key]
