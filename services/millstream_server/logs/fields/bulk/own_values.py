"""The own values of a field in many lines, with their types, for a list of fields."""

import math
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property, lru_cache, partial
from itertools import compress
from operator import eq, le
from types import NoneType
from typing import Any

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.coded_values import CodedValues
from millstream_server.logs.columns.lists import (
    Objects,
    booleans_of,
    identical_to,
    integers_of,
    numbered,
)
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.text_column import accepted_texts
from millstream_server.logs.columns.text_tests import NumberBound, TextTest
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.model.table import FieldOccurrences
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.locations import (
    FieldLocation,
    Kind,
    Position,
    Role,
    Source,
)
from millstream_server.logs.fields.extraction.members import Path, as_text
from millstream_server.logs.fields.extraction.names import EXCEPTION
from millstream_server.logs.fields.own_values.counted_texts import (
    counted_text,
    counted_texts,
    is_json_number,
)
from millstream_server.logs.fields.own_values.levels import LEVEL, usual_name
from millstream_server.logs.fields.own_values.value_groups import have_only_number_signs
from millstream_server.logs.fields.parsing.json_object import JsonNumber
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.parsing.layers import KEYED_ROWS, MESSAGE_KEYS
from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.logs.formats.level_names import standard_name

# Sealed files store the codes. The elements of an array have the four codes after these.
_TYPE_NAMES = ("string", "number", "boolean", "null")
TYPE_CODES = {str: 0, int: 1, JsonNumber: 1, bool: 2, NoneType: 3}
_ANY_NUMBER = TextTest(lambda text: number_in(text) is not None, NumberBound(le, math.inf))
_INNER_KEYS = {*MESSAGE_KEYS, *(key for key, _, row in KEYED_ROWS if row.is_wrapper)} - {MESSAGE}
# The paths whose values a format shows under other names, each with the keys of that format.
_LIFTED_PATHS = [
    (tuple(path), row.keys)
    for _, _, row in KEYED_ROWS
    for path in (*row.lifted.values(), *([(row.trace_key,)] if row.trace_key else []))
]


#: With a final dot, the name of any value that a format may show under another name begins so.
MOVED_PREFIXES = {f"{key}." for key in (*_INNER_KEYS, *(path[0] for path, _ in _LIFTED_PATHS))}

Identities = Callable[[Sequence[str]], list[str]]


class OwnValues:
    """Each array has an element for each distinct own value of each line."""

    def __init__(
        self,
        lines: ParsedLines,
        name: str,
        column: FieldOccurrences,
        identities: Identities,
        standard: "OwnValues | None" = None,
    ) -> None:
        """``identities`` returns equal texts for the spellings of one value. ``standard`` is the
        core field of an alias."""
        self.name = name
        self._lines = lines
        self._column = column
        self._standard = standard
        self._chosen: Integers = column.where(_is_own_value).nonzero()[0]
        self.rows = column.rows
        values = column.coded
        if len(self._chosen) < len(column.rows):
            self.rows = column.rows[self._chosen]
            values = values[self._chosen]
        for rank in {location.rank for location in column.locations if location.rank is not None}:
            has_rank = self._where(partial(_has_rank, rank))
            values = values.converted(has_rank, partial(_level_names, rank))
        self._values = values.compacted()
        self._classes = values.types
        if len(values.types) > 1:
            self._classes = set(map(type, self._values.items.tolist()))
        #: The index of each value's ``counted_text`` among the distinct texts, and those texts.
        self.numbered = self._values.numbered(self._counted_texts)
        self._has_several = np.count_nonzero(column.rows_with(self._chosen)) < len(self.rows)
        if self._has_several:
            self._keep_distinct(identities)

    def _counted_texts(self, values: list[Any]) -> Iterable[str]:
        if self._classes <= {str, int}:
            return map(str, values) if int in self._classes else values
        return map(counted_text, values)

    @property
    def texts(self) -> list[str]:
        """``counted_text`` for each value."""
        texts: list[str] = self._text_objects().tolist()
        return texts

    def _text_objects(self) -> Objects:
        return CodedValues.of_texts(*self.numbered).objects()

    @property
    def counts_line(self) -> Booleans:
        """Marks one value in each line that has a value other than null."""
        is_marked = np.full(len(self.rows), not self._has_several)
        if self._has_several:
            is_marked[np.unique(self.rows, return_index=True)[1]] = True
        if NoneType in self._classes:
            column = self._column
            is_present = column.where(
                lambda location, role: role is Role.OWN and _is_scalar(location)
            )
            is_marked &= column.rows_with(is_present)[self.rows]
        return is_marked

    @property
    def is_in_headers(self) -> bool:
        """True if any line has a header for the field."""
        return any(map(_is_header, self._column.locations))

    @property
    def type_codes(self) -> Integers:
        """Each value's JSON type, for ``named_types``. Outside JSON, a text has the type
        that it spells, except in a header of an event."""
        if len(self._classes) == 1:
            types: Integers = np.full(len(self.rows), TYPE_CODES[next(iter(self._classes))])
        else:
            classes = map(type, self._values.items.tolist())
            types = integers_of(map(TYPE_CODES.__getitem__, classes), len(self._values.items))
            types = types.take(self._values.codes)
        if str in self._classes and self.name not in (MESSAGE, LEVEL.name):
            is_untyped = ~self._in_json() & (types == TYPE_CODES[str])
            if (is_event := self._lines.raw.is_event) is not None:
                is_untyped &= ~(is_event[self.rows] & self._where(_is_header))
            if is_untyped.any():
                codes, distinct = self.numbered
                types = np.where(is_untyped, spelled_type_codes(distinct).take(codes), types)
        if any(map(_is_element, self._column.locations)):
            types[self._where(_is_element)] += len(_TYPE_NAMES)
        return types

    @property
    def is_alone(self) -> Booleans:
        """Marks values whose text is all that a query can learn about the field in their line."""
        column = self._column
        is_alone = self._where(_is_plain)
        if self._has_several or len(self.rows) < len(column.rows):
            is_alone &= np.bincount(column.rows)[self.rows] == 1
        if JsonNumber in self._classes:
            is_alone &= booleans_of(map(eq, self.texts, map(as_text, self._values.objects())))
        return is_alone

    @property
    def rows_without_value(self) -> Integers:
        """The lines in which the field occurs, but has no own value."""
        rows = self._column.rows
        if len(rows) == len(self.rows):
            return rows[:0]
        return np.unique(rows[~self._column.rows_with(self._chosen)[rows]])

    @property
    def is_original(self) -> Booleans:
        """Marks the values that no other field shows."""
        is_left = np.ones(len(self.rows), bool)
        standard = self._standard
        if standard is not None:
            is_left = self._where(_is_scalar)
            texts = self._text_objects()
            shown = standard._row_texts[self.rows]
            is_left[is_left] = texts[is_left] != shown[is_left]
            is_left[is_left] = ~booleans_of(map(standard._includes, shown[is_left], texts[is_left]))
        for location in filter(_may_be_moved, self._column.locations):
            is_open = is_left & self._where(location.__eq__)
            if is_open.any():
                is_left[is_open] = ~self._are_moved(location, self.rows[is_open])
        is_event = self._lines.raw.is_event
        return is_left if is_event is None else is_left | is_event[self.rows]

    def _are_moved(self, location: FieldLocation, rows: Integers) -> Booleans:
        """Return in which rows the value at a location is the inner text of its layer, or
        lifted."""
        is_moved = np.zeros(len(self._lines), bool)
        depths = self._lines.layers.depths
        key = location.path[0]
        lifting = _lifting_keys(location.path)
        for group in depths[location.depth] if location.depth < len(depths) else ():
            is_moved[group.rows] = group.lifted_keys in lifting or group.values(key) == group.inner
        for row in rows[self._lines.layers.is_unsure[rows]].tolist():
            layer = self._lines.line(row).layers[location.depth]
            is_moved[row] = layer.lifted_keys in lifting or layer.inner_key == key
        return is_moved[rows]

    @cached_property
    def _row_texts(self) -> Objects:
        texts: Objects = np.full(len(self._lines), None, object)
        texts[self.rows] = self._text_objects()
        return texts

    def _includes(self, shown: str | None, text: str) -> bool:
        """True if the text of an alias is another form of this field's value."""
        if self.name == EXCEPTION:  # OTLP's exception is built around the stack trace.
            return shown is not None and text.strip() in shown
        return self.name == LEVEL.name and usual_name(text) == shown

    def _in_json(self) -> Booleans:
        codes, shapes = self._lines.shapes
        in_json = np.zeros(len(self.rows), bool)
        for depth in {
            location.depth for location in self._column.locations if location.source is Source.LAYER
        }:
            is_object = [len(layers) > depth and layers[depth].is_object for layers, *_ in shapes]
            if any(is_object):
                in_layer = self._where(partial(_is_in_layer, depth))
                in_json |= in_layer & np.array(is_object)[codes[self.rows]]
        return in_json

    def _keep_distinct(self, identities: Identities) -> None:
        several = np.flatnonzero(np.bincount(self.rows)[self.rows] > 1)
        codes, texts = CodedValues.of_texts(*self.numbered)[several].numbered(list[str])
        keys = identities(texts)
        groups = numbered(keys, len(texts))[0][codes]
        if (is_event := self._lines.raw.is_event) is not None:  # Each spelling is a value there.
            is_exact = is_event[self.rows[several]] & ~booleans_of(map(eq, keys, texts))[codes]
            values = self._values[several].objects()
            is_exact &= ~booleans_of(map(is_json_number, values))
            is_exact |= is_event[self.rows[several]] & identical_to(values, None)
            groups = np.where(is_exact, len(texts) + codes, groups)
        pairs = self.rows[several] * 2 * len(texts) + groups
        firsts = several[np.unique(pairs, return_index=True)[1]]
        is_kept = np.ones(len(self.rows), bool)
        is_kept[several] = False
        is_kept[firsts] = True
        # Outside arrays, a value may be a copy of another, even if their texts differ.
        doubtful = firsts[~self._where(_is_element)[firsts]]
        doubtful = doubtful[np.bincount(self.rows[firsts])[self.rows[doubtful]] > 1]
        rows = np.unique(self.rows[doubtful])
        found = zip(rows.tolist(), self._column.values_of(rows), strict=True)
        own = {row: set(counted_texts(each)) for row, each in found}
        for index, text in zip(doubtful.tolist(), self._text_objects()[doubtful], strict=True):
            is_kept[index] = text in own[self.rows.item(index)]
        self._chosen = self._chosen[is_kept]
        self._values = self._values[is_kept]
        self.rows = self.rows[is_kept]
        self.numbered = self._values.numbered(self._counted_texts)

    def _where(self, accepts: Callable[[FieldLocation], bool]) -> Booleans:
        return self._column.where(lambda location, _: accepts(location))[self._chosen]


def spelled_type_codes(distinct: list[str]) -> Integers:
    """Return the type that each of some distinct texts spells."""
    types = np.full(len(distinct), TYPE_CODES[str])
    is_number = booleans_of(have_only_number_signs(distinct))
    if numbers := list(compress(distinct, is_number.tobytes())):
        if not all(map(str.isdigit, numbers)):
            is_number[is_number] = accepted_texts(_ANY_NUMBER, numbers)
        types[is_number] = TYPE_CODES[int]
    for text in {"true", "false"}.intersection(distinct):
        types[distinct.index(text)] = TYPE_CODES[bool]
    return types


def are_numbers(type_codes: Integers) -> Booleans:
    """Mark the type codes of numbers, including those in arrays."""
    is_number: Booleans = type_codes % len(_TYPE_NAMES) == TYPE_CODES[int]
    return is_number


def are_nulls(type_codes: Integers) -> Booleans:
    """Mark the type codes of null, including those in arrays."""
    is_null: Booleans = type_codes % len(_TYPE_NAMES) == TYPE_CODES[NoneType]
    return is_null


def are_elements(type_codes: Integers) -> Booleans:
    """Mark the type codes of the values in arrays."""
    return type_codes >= len(_TYPE_NAMES)


def named_types(counts: Sequence[int]) -> dict[str, int]:
    """Return the number of values of each type, given the count of each type code."""
    types: dict[str, int] = {}
    for code, count in compress(enumerate(counts), counts):
        is_element, kind = divmod(code, len(_TYPE_NAMES))
        for name in (_TYPE_NAMES[kind], "array")[: 1 + is_element]:
            types[name] = types.get(name, 0) + count
    return types


def with_all_lines(lines: ParsedLines) -> ParsedLines:
    """Return lines whose tables include the huge lines and the deep ones."""
    if not lines.raw.is_huge.any() and not lines.is_unread.any():
        return lines
    raw = lines.raw
    complete = ParsedLines(_UnlimitedLines(raw.values, raw.headers, raw.parsers, raw.is_event))
    complete.is_unread = np.zeros(len(lines), bool)
    return complete


class _UnlimitedLines(RawLines):
    @property
    def is_huge(self) -> Booleans:
        return np.zeros(len(self), bool)


@lru_cache(maxsize=1024)  # The size is arbitrary.
def _may_be_moved(location: FieldLocation) -> bool:
    if location.source is not Source.LAYER or location.alias:
        return False
    return location.path[0] in _INNER_KEYS or bool(_lifting_keys(location.path))


def _lifting_keys(path: Path) -> list[tuple[str, ...]]:
    return [keys for start, keys in _LIFTED_PATHS if path[: len(start)] == start]


def _is_own_value(location: FieldLocation, role: Role | None) -> bool:
    return role is Role.OWN and location.kind is not Kind.OBJECT


def _is_header(location: FieldLocation) -> bool:
    return location.source is Source.HEADER


def _is_scalar(location: FieldLocation) -> bool:
    return location.kind is Kind.SCALAR


def _is_plain(location: FieldLocation) -> bool:
    return _is_scalar(location) and not _is_element(location) and location.rank is None


def _is_element(location: FieldLocation) -> bool:
    return location.position is Position.ELEMENT


def _level_names(rank: int, values: list[Any]) -> list[str]:
    return [standard_name(rank)] * len(values)


def _has_rank(rank: int, location: FieldLocation) -> bool:
    return location.rank == rank


def _is_in_layer(depth: int, location: FieldLocation) -> bool:
    return location.source is Source.LAYER and location.depth == depth
