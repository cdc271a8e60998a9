"""Finds the innermost values of many objects, and their names, one level of nesting at a time.

``{"user": {"id": 7}, "tags": ["a", "b"], "attributes": {"n": 1}}`` has a value for ``user.id``, two
for ``tags``, and one for ``n``. An array stands for each of its elements.
"""

from collections.abc import Mapping, Sequence
from itertools import chain
from operator import countOf
from typing import Any, NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects, identical_to, lengths_of, objects_of
from millstream_server.logs.columns.table import Integers, group_rows
from millstream_server.logs.fields.bulk.members.entries import ObjectEntries
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.json_object import RepeatedValues
from millstream_server.logs.fields.members import NESTED, Fields
from millstream_server.search.results.fields.tallying.members import (
    KINDS,
    Member,
    MixedMembers,
    Part,
    as_objects,
    member_of,
)
from millstream_server.search.results.fields.tallying.names import NAME_LENGTH_MAX, OPEN_KEYS

_KIND_CODES = {kind: code for code, kind in enumerate(KINDS)}
_DICT = _KIND_CODES[dict]
_LIST = _KIND_CODES[list]
_REPEATED = _KIND_CODES[RepeatedValues]
_MISSING = _KIND_CODES[type(MISSING)]
# With fewer rows, the Python code for each column costs more than it saves.
_COLUMN_ROWS_MIN = 64
# This many rows usually show that a key is optional.
_SAMPLE_ROWS = 16
# The key of an element, which has the name of its array.
_NO_KEY = -1


class _Level(NamedTuple):
    """Values at the same depth. Each array has an element for each value, or for each name."""

    rows: Integers
    values: Objects
    #: The kind of the outermost list around each value, or 0.
    outer_kinds: Integers
    name_codes: Integers
    names: Objects
    #: For each name, the start of the names within its objects.
    prefixes: Objects

    @classmethod
    def named(cls, rows: Integers, values: Objects, name: str, prefix: str) -> "_Level":
        zeros = np.zeros(len(rows), np.intp)
        return cls(rows, values, zeros, zeros, as_objects([name]), as_objects([prefix]))


class FlatValues:
    """Collects the innermost values of the parts of some lines."""

    def __init__(self, row_count: int, *, with_prefixes: bool) -> None:
        """``with_prefixes`` adds names such as ``attributes.user`` as duplicates."""
        self._with_prefixes = with_prefixes
        self.members: list[Member] = []
        self.mixed: list[MixedMembers] = []
        #: The rows in which a name may stand for an object.
        self.has_objects: Mask = np.zeros(row_count, bool)

    def add_columns(self, part: Part, rows: Integers, columns: Mapping[str, list[Any]]) -> None:
        """Add a layer for each row, given the value or ``MISSING`` that it has for each key."""
        for key, column in columns.items():
            if key in OPEN_KEYS and not _has_one_type(column, str):
                self._add_open(part, rows, as_objects(column), key)
            else:
                self._add_column(part, rows, column, key, f"{key}.")

    def add_objects(self, part: Part, rows: Integers, objects: Sequence[Fields]) -> None:
        """Add a layer for each row."""
        entries = ObjectEntries.of(objects)
        rows = rows[entries.owners]
        is_left = np.ones(len(rows), bool)
        for key in filter(entries.keys.__contains__, OPEN_KEYS):
            is_own = entries.key_codes == entries.keys.index(key)
            is_left &= ~is_own
            self._add_open(part, rows[is_own], entries.values[is_own], key)
        names = as_objects(entries.keys)
        outer_kinds = np.zeros(int(is_left.sum()), np.intp)
        values = entries.values[is_left]
        codes = entries.key_codes[is_left]
        self._add_levels(
            part, _Level(rows[is_left], values, outer_kinds, codes, names, names + ".")
        )

    def _add_open(self, part: Part, rows: Integers, values: Objects, key: str) -> None:
        kinds = _kinds(values)
        is_open = kinds == _DICT
        if key in NESTED:
            is_open |= (kinds == _LIST) | (kinds == _REPEATED)
        self._add_column(part, rows[~is_open], values[~is_open].tolist(), key, f"{key}.")
        opened = values[is_open].tolist()
        self._add_column(part, rows[is_open], opened, key, "")
        if self._with_prefixes:
            self._add_column(
                part._replace(duplicates=(key,)), rows[is_open], opened, key, f"{key}."
            )

    def _add_column(
        self, part: Part, rows: Integers, column: list[Any], name: str, prefix: str
    ) -> None:
        """Add one value or ``MISSING`` for each row. Uniform values need no ``_Level``."""
        if MISSING in column[:_SAMPLE_ROWS]:
            present = np.flatnonzero(~identical_to(column, MISSING))
            rows = rows[present]
            column = list(map(column.__getitem__, present.tolist()))
        if not column:
            return
        kind = type(column[0])
        if _has_one_type(column, kind):
            if _KIND_CODES[kind] < _DICT:
                self.members.append(member_of(part, name, rows, column, kind))
                return
            if kind is dict and len(name) <= NAME_LENGTH_MAX and _have_same_keys(column):
                self.has_objects[rows] = True
                values = list(chain.from_iterable(map(dict.values, column)))
                for index, key in enumerate(column[0]):
                    inner = values[index :: len(column[0])]
                    self._add_column(part, rows, inner, prefix + key, f"{prefix}{key}.")
                return
        self._add_levels(part, _Level.named(rows, as_objects(column), name, prefix))

    def _add_levels(self, part: Part, level: _Level) -> None:
        while len(level.rows):
            kinds = _kinds(level.values)
            # A value whose name is already too long is not opened.
            is_opened = (kinds >= _DICT) & (kinds != _MISSING)
            is_opened &= (lengths_of(level.names.tolist()) <= NAME_LENGTH_MAX)[level.name_codes]
            innermost = np.flatnonzero(~is_opened & (kinds != _MISSING))
            if len(innermost):
                mixed = MixedMembers(
                    part,
                    level.rows[innermost],
                    level.name_codes[innermost],
                    level.names.tolist(),
                    level.values[innermost],
                    kinds[innermost],
                    level.outer_kinds[innermost] == _LIST,
                )
                self.mixed.append(mixed)
            if not is_opened.any():
                return
            self.has_objects[level.rows[kinds == _DICT]] = True
            level = _next_level(level, kinds, is_opened)


def _next_level(level: _Level, kinds: Integers, is_opened: Mask) -> _Level:
    """Return the members and the elements of some values."""
    objects = np.flatnonzero(is_opened & (kinds == _DICT))
    entries = ObjectEntries.of(level.values[objects].tolist())
    arrays = np.flatnonzero(is_opened & (kinds != _DICT))
    lists = level.values[arrays].tolist()
    element_owners = arrays.repeat(lengths_of(lists))
    elements = objects_of(chain.from_iterable(lists), len(element_owners))
    owners = np.append(objects[entries.owners], element_owners)
    key_codes = np.append(entries.key_codes, np.full(len(elements), _NO_KEY))

    name_codes, examples = group_rows(len(owners), [level.name_codes[owners], key_codes])
    outer_codes = level.name_codes[owners[examples]]
    names = level.names[outer_codes]
    prefixes = level.prefixes[outer_codes]
    has_key = key_codes[examples] != _NO_KEY
    names[has_key] = prefixes[has_key] + as_objects(entries.keys)[key_codes[examples[has_key]]]
    prefixes[has_key] = names[has_key] + "."

    outer_kinds = level.outer_kinds[owners]
    is_first_list = (outer_kinds == 0) & (key_codes == _NO_KEY)
    outer_kinds[is_first_list] = kinds[owners[is_first_list]]
    values = np.append(entries.values, elements)
    return _Level(level.rows[owners], values, outer_kinds, name_codes, names, prefixes)


def _kinds(values: Objects) -> Integers:
    return np.frombuffer(bytes(map(_KIND_CODES.__getitem__, map(type, values.tolist()))), np.uint8)


def _has_one_type(values: Sequence[Any], kind: type) -> bool:
    return countOf(map(type, values), kind) == len(values)


def _have_same_keys(objects: Sequence[Fields]) -> bool:
    """True for many objects that have the same keys in the same order."""
    keys = list(objects[0])
    if len(objects) < _COLUMN_ROWS_MIN or keys != list(objects[-1]):
        return False
    has_same_size = countOf(map(len, objects), len(keys)) == len(objects)
    return has_same_size and list(chain.from_iterable(objects)) == keys * len(objects)
