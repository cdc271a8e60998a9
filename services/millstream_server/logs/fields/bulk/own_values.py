"""The own values of a field in many lines, with their types, for a list of fields."""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from itertools import compress
from operator import le
from types import NoneType

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects, are_texts, mask_of, numbered, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.text_column import accepted_texts
from millstream_server.logs.columns.text_tests import NumberBound, TextTest
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.model.table import FieldOccurrences
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.counted_texts import counted_text, counted_texts
from millstream_server.logs.fields.json_object import JsonNumber
from millstream_server.logs.fields.keys import MESSAGE
from millstream_server.logs.fields.layers import KEYED_ROWS, MESSAGE_KEYS
from millstream_server.logs.fields.levels import LEVEL, usual_name
from millstream_server.logs.fields.members import Path
from millstream_server.logs.fields.names import EXCEPTION
from millstream_server.logs.fields.numbers import number_in
from millstream_server.logs.fields.places import Kind, Place, Position, Role, Source
from millstream_server.logs.formats.level_names import standard_name

_TYPES = {str: "string", int: "number", JsonNumber: "number", bool: "boolean", NoneType: "null"}
_NUMBER_SIGNS = "0123456789.eE+-"
_ANY_NUMBER = TextTest(lambda text: number_in(text) is not None, NumberBound(le, math.inf))
_INNER_KEYS = {*MESSAGE_KEYS, *(key for key, _, row in KEYED_ROWS if row.is_wrapper)} - {MESSAGE}
# The paths whose values a format shows under other names, each with the keys of that format.
_LIFTED_PATHS = [
    (tuple(path), row.keys)
    for _, _, row in KEYED_ROWS
    for path in (*row.lifted.values(), *([(row.trace_key,)] if row.trace_key else []))
]


class OwnValues:
    """Each array has an element for each distinct own value of each line."""

    def __init__(
        self,
        lines: ParsedLines,
        name: str,
        column: FieldOccurrences,
        identities: Callable[[Sequence[str]], list[str]],
    ) -> None:
        """``identities`` returns equal texts for the spellings of one value."""
        self._lines = lines
        self._name = name
        self._column = column
        self._chosen: Integers = np.flatnonzero(column.where(_is_own_value))
        self.rows = column.rows[self._chosen]
        self._values = column.values
        if len(self.rows) < len(column.rows):
            self._values = column.values[self._chosen]
        for rank in {place.rank for place in column.places}:
            if rank is not None:
                name_of_rank = objects_of([standard_name(rank)], 1)
                has_rank = self._where(partial(_has_rank, rank))
                self._values = np.where(has_rank, name_of_rank, self._values)
        listed = self._values.tolist()
        self._classes = set(map(type, listed))
        #: ``counted_text`` for each value.
        self.texts: list[str] = listed
        if len(self._classes) > 1:
            self.texts = list(map(counted_text, listed))
        elif str not in self._classes:
            convert = str if int in self._classes else counted_text
            texts = {value: convert(value) for value in set(listed)}
            self.texts = list(map(texts.__getitem__, listed))
        #: The number of lines with a value other than null.
        self.line_count = int(np.count_nonzero(column.rows_with(self._chosen)))
        if self.line_count < len(self.rows):
            self._keep_distinct(identities)
        if NoneType in self._classes:
            is_present = column.where(lambda place, role: role is Role.OWN and _is_scalar(place))
            self.line_count = int(np.count_nonzero(column.rows_with(is_present)))

    def types(self) -> dict[str, int]:
        """Count the values of each JSON type. Outside JSON, a text has the type that it spells."""
        types: dict[str, int] = {}
        classes = dict.fromkeys(self._classes, len(self.rows))
        if len(classes) > 1:
            classes = Counter(map(type, self._values.tolist()))
        if str in classes and self._name not in (MESSAGE, LEVEL.name):
            is_untyped = ~self._in_json()
            if len(classes) > 1:
                is_untyped &= are_texts(self._values)
            if count := int(np.count_nonzero(is_untyped)):
                is_all = count == len(self.texts)
                types = spelled_types(self.texts if is_all else self._values[is_untyped].tolist())
                classes[str] -= count
        for kind, count in classes.items():
            types[_TYPES[kind]] = types.get(_TYPES[kind], 0) + count
        if any(map(_is_element, self._column.places)):
            types["array"] = int(self._where(_is_element).sum())
        return {name: count for name, count in types.items() if count}

    def is_duplicate(self, standard: "OwnValues | None") -> bool:
        """True if other fields show all these values. ``standard`` is the field of an alias."""
        is_left = np.ones(len(self.rows), bool)
        if standard is not None:
            is_left = self._where(_is_scalar)
            texts = objects_of(self.texts, len(self.rows))
            shown = standard._row_texts[self.rows]
            is_left[is_left] = texts[is_left] != shown[is_left]
            is_left[is_left] = ~mask_of(map(standard._includes, shown[is_left], texts[is_left]))
        candidates = [place for place in self._column.places if _may_be_moved(place)]
        if not candidates or (is_left & ~self._where(candidates.__contains__)).any():
            return not is_left.any()
        return all(
            self._is_moved(place, self.rows[is_left & self._where(place.__eq__)])
            for place in candidates
        )

    def _is_moved(self, place: Place, rows: Integers) -> bool:
        """True if the values at a place are the inner texts of their layers, or were lifted."""
        is_moved = np.zeros(len(self._lines), bool)
        depths = self._lines.layers.depths
        key = place.path[0]
        lifting = _lifting_keys(place.path)
        for group in depths[place.depth] if place.depth < len(depths) else ():
            is_moved[group.rows] = group.lifted_keys in lifting or group.values(key) == group.inner
        layers = (
            self._lines.line(row).layers[place.depth] for row in rows[~is_moved[rows]].tolist()
        )
        return all(layer.lifted_keys in lifting or layer.inner_key == key for layer in layers)

    @cached_property
    def _row_texts(self) -> Objects:
        texts: Objects = np.full(len(self._lines), None, object)
        texts[self.rows] = objects_of(self.texts, len(self.rows))
        return texts

    def _includes(self, shown: str | None, text: str) -> bool:
        """True if the text of an alias is another form of this field's value."""
        if self._name == EXCEPTION:  # OTLP's exception is built around the stack trace.
            return shown is not None and text.strip() in shown
        return self._name == LEVEL.name and usual_name(text) == shown

    def _in_json(self) -> Mask:
        codes, shapes = self._lines.shapes
        in_json = np.zeros(len(self.rows), bool)
        for depth in {place.depth for place in self._column.places if place.source is Source.LAYER}:
            is_object = [len(layers) > depth and layers[depth].is_object for layers, *_ in shapes]
            in_layer = self._where(partial(_is_in_layer, depth))
            in_json |= in_layer & np.array(is_object)[codes[self.rows]]
        return in_json

    def _keep_distinct(self, identities: Callable[[Sequence[str]], list[str]]) -> None:
        several = np.flatnonzero(np.bincount(self.rows)[self.rows] > 1)
        codes, texts = numbered((self.texts[index] for index in several.tolist()), len(several))
        codes = numbered(identities(texts), len(texts))[0][codes]
        firsts = several[np.unique(self.rows[several] * len(texts) + codes, return_index=True)[1]]
        is_kept = np.ones(len(self.rows), bool)
        is_kept[several] = False
        is_kept[firsts] = True
        # Outside arrays, a value may be a copy of another, even if their texts differ.
        doubtful = firsts[~self._where(_is_element)[firsts]]
        doubtful = doubtful[np.bincount(self.rows[firsts])[self.rows[doubtful]] > 1]
        rows = np.unique(self.rows[doubtful])
        values = zip(rows.tolist(), self._column.values_of(rows), strict=True)
        own = {row: set(counted_texts(each)) for row, each in values}
        for index in doubtful.tolist():
            is_kept[index] = self.texts[index] in own[self.rows.item(index)]
        self._chosen = self._chosen[is_kept]
        self._values = self._values[is_kept]
        self.rows = self.rows[is_kept]
        self.texts = list(compress(self.texts, is_kept.tolist()))

    def _where(self, accepts: Callable[[Place], bool]) -> Mask:
        return self._column.where(lambda place, _: accepts(place))[self._chosen]


def spelled_types(texts: list[str]) -> dict[str, int]:
    """Count the types that some texts spell."""
    distinct = set(texts)
    numbers = [text for text in distinct if not text.lstrip(_NUMBER_SIGNS)]
    if numbers:
        numbers = list(compress(numbers, accepted_texts(_ANY_NUMBER, numbers).tolist()))
    types = {}
    for name, own in (("number", set(numbers)), ("boolean", distinct & {"true", "false"})):
        if own:
            types[name] = len(texts) if own == distinct else sum(map(own.__contains__, texts))
    strings = len(texts) - sum(types.values())
    return {**types, "string": strings} if strings else types


def with_all_lines(lines: ParsedLines) -> ParsedLines:
    """Return lines whose tables include the huge lines and the deep ones."""
    if not lines.raw.is_huge.any() and not lines.is_unread.any():
        return lines
    complete = ParsedLines(_UnlimitedLines(lines.raw.values, lines.raw.headers, lines.raw.parsers))
    complete.is_unread = np.zeros(len(lines), bool)
    return complete


class _UnlimitedLines(RawLines):
    @property
    def is_huge(self) -> Mask:
        return np.zeros(len(self), bool)


def _may_be_moved(place: Place) -> bool:
    if place.source is not Source.LAYER or place.alias:
        return False
    return place.path[0] in _INNER_KEYS or bool(_lifting_keys(place.path))


def _lifting_keys(path: Path) -> list[tuple[str, ...]]:
    return [keys for start, keys in _LIFTED_PATHS if path[: len(start)] == start]


def _is_own_value(place: Place, role: Role | None) -> bool:
    return role is Role.OWN and place.kind is not Kind.OBJECT


def _is_scalar(place: Place) -> bool:
    return place.kind is Kind.SCALAR


def _is_element(place: Place) -> bool:
    return place.position is Position.ELEMENT


def _has_rank(rank: int, place: Place) -> bool:
    return place.rank == rank


def _is_in_layer(depth: int, place: Place) -> bool:
    return place.source is Source.LAYER and place.depth == depth
