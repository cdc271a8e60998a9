"""Holds the named values of many lines as columns.

Wide lines can have millions of names, of which a listing keeps a thousand. Values therefore wait in
``MixedMembers``, where a name costs only a count. Only a chosen name gets a ``Member``.
"""

from collections.abc import Container, Hashable, Iterator, Sequence
from itertools import compress, pairwise, repeat
from types import NoneType
from typing import Any, NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects, mask_of, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.json_object import JsonNumber, RepeatedValues

#: The class of every value. ``MixedMembers.kinds`` has indexes in this tuple.
KINDS = (str, int, JsonNumber, bool, NoneType, dict, list, RepeatedValues, type(MISSING))
_BOOLEAN_TEXTS = ("false", "true")


class Part(NamedTuple):
    """A part of a record that has fields, such as a layer or the headers."""

    #: Differs between the parts of one record.
    place: Hashable
    #: False if numbers are written as text.
    has_types: bool = False
    #: These names, and the names within them, only repeat other fields.
    duplicates: tuple[str, ...] = ()
    #: Its values replace those that the pairs of the same text give.
    is_logfmt: bool = False
    #: The line is this JSON object, which is not a wrapper.
    is_own_object: bool = False


PAIRS = Part("pairs")
#: These values count only if no other part of the line has the name, even as an object.
READINGS = Part("readings")
HEADERS = Part("headers")


class Member(NamedTuple):
    """The values of one type that some lines have under one name in the same part."""

    part: Part
    name: str
    #: A row may repeat.
    rows: Integers
    #: One for each row, unless there are ``codes``. Booleans are converted to text.
    values: Sequence[Any]
    kind: type = str
    in_array: bool = False
    #: The index of each row's value. Only texts that many lines share have these.
    codes: Integers | None = None

    @property
    def is_duplicate(self) -> bool:
        """True if the part's format shows these values under another name."""
        return any(f"{self.name}.".startswith(f"{name}.") for name in self.part.duplicates)

    def texts(self) -> Sequence[str]:
        """Return ``as_text`` for the value of each row."""
        if self.codes is not None:
            return list(map(self.values.__getitem__, self.codes.tolist()))
        if self.kind is NoneType:
            return list(repeat("null", len(self.rows)))
        return list(map(str, self.values)) if self.kind is int else self.values

    def only(self, is_kept: Mask) -> "Member":
        """Return some of the values."""
        if is_kept.all():
            return self
        if self.codes is not None:
            return self._replace(rows=self.rows[is_kept], codes=self.codes[is_kept])
        values = list(compress(self.values, is_kept.tolist()))
        return self._replace(rows=self.rows[is_kept], values=values)


def member_of(part: Part, name: str, rows: Integers, values: list[Any], kind: type) -> Member:
    """Return a member for values as JSON has them."""
    if kind is bool:
        values = list(map(_BOOLEAN_TEXTS.__getitem__, values))
    return Member(part, name, rows, values, kind)


class MixedMembers(NamedTuple):
    """Values with any names and types. Each array has an element for each value."""

    part: Part
    rows: Integers
    name_codes: Integers
    #: The name for each code. It may have names without values, and equal names.
    names: Sequence[str]
    #: The values, or else the distinct texts to which ``value_codes`` refer.
    values: Objects
    #: None if all values are texts.
    kinds: Integers | None = None
    in_array: "Mask | None" = None
    value_codes: Integers | None = None

    def members(self, names: Container[str]) -> Iterator[Member]:
        """Yield the members that have one of these names."""
        is_wanted = mask_of(map(names.__contains__, self.names))
        indexes = np.flatnonzero(is_wanted[self.name_codes])
        keys = self.name_codes[indexes].astype(np.int64) * len(KINDS)
        keys += 0 if self.kinds is None else self.kinds[indexes]
        keys += keys + (0 if self.in_array is None else self.in_array[indexes])
        # NumPy sorts short integers in linear time.
        order = keys.astype(np.min_scalar_type(keys.max(initial=0))).argsort(kind="stable")
        indexes = indexes[order]
        starts = np.flatnonzero(np.diff(keys[order], prepend=-1)).tolist()
        for start, end in pairwise([*starts, len(indexes)]):
            yield self._member(indexes[start:end])

    def _member(self, indexes: Integers) -> Member:
        first = indexes.item(0)
        name = self.names[self.name_codes.item(first)]
        rows = self.rows[indexes]
        if self.value_codes is not None:
            texts: Any = self.values
            return Member(self.part, name, rows, texts, codes=self.value_codes[indexes])
        kind = str if self.kinds is None else KINDS[self.kinds.item(first)]
        member = member_of(self.part, name, rows, self.values[indexes].tolist(), kind)
        is_in_array = self.in_array is not None and self.in_array.item(first)
        return member._replace(in_array=True) if is_in_array else member


def as_objects(items: Sequence[Any]) -> Objects:
    """Return a sequence as an array."""
    return objects_of(items, len(items))


def is_constant(column: Sequence[Any]) -> bool:
    """True if there are values, and all are equal. Comparing them is faster than hashing them."""
    return bool(column) and column[0] == column[-1] and column.count(column[0]) == len(column)
