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
from millstream_server.logs.columns.lists import Objects, are_texts, mask_of, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.text_column import accepted_texts
from millstream_server.logs.columns.text_tests import NumberBound, TextTest
from millstream_server.logs.fields.bulk.members.entries import numbered
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.bulk.raw_lines import RawLines
from millstream_server.logs.fields.bulk.table import FieldOccurrences
from millstream_server.logs.fields.json_object import JsonNumber
from millstream_server.logs.fields.layers import KEYED_ROWS, MESSAGE, MESSAGE_KEYS
from millstream_server.logs.fields.levels import LEVEL, usual_name
from millstream_server.logs.fields.members import Path, as_text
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
        self._values = column.values[self._chosen]
        for rank in {place.rank for place in column.places}:
            if rank is not None:
                self._values[self._where(partial(_has_rank, rank))] = standard_name(rank)
        listed = self._values.tolist()
        self._classes = set(map(type, listed))
        self.texts = self._values
        if self._classes != {str}:
            texts = map(str, listed) if self._classes == {int} else map(as_text, listed)
            self.texts = objects_of(texts, len(listed))
        #: The number of lines with a value other than null.
        self.line_count = int(np.count_nonzero(column.rows_with(self._chosen)))
        if self.line_count < len(self.rows):
            self._keep_distinct(identities)
        if NoneType in self._classes:
            is_present = column.where(lambda place, role: role is Role.OWN and _is_scalar(place))
            self.line_count = int(np.count_nonzero(column.rows_with(is_present)))

    def types(self) -> Counter[str]:
        """Count the values of each JSON type. Outside JSON, a text has the type that it spells."""
        places = self._column.places
        types: Counter[str] = Counter()
        typed = self._values
        if str in self._classes and self._name not in (MESSAGE, LEVEL.name):
            is_untyped = ~self._in_json()
            if len(self._classes) > 1:
                is_untyped &= are_texts(typed)
            if is_untyped.any():
                types = spelled_types(Counter(typed[is_untyped].tolist()))
                typed = typed[~is_untyped]
        classes = dict.fromkeys(self._classes, len(typed))
        if len(classes) > 1:
            classes = Counter(map(type, typed.tolist()))
        for kind, count in classes.items():
            types[_TYPES[kind]] += count
        if any(map(_is_element, places)):
            types["array"] = int(self._where(_is_element).sum())
        return +types

    def is_duplicate(self, standard: "OwnValues | None") -> bool:
        """True if other fields show all these values. ``standard`` is the field of an alias."""
        is_left = np.ones(len(self.rows), bool)
        if standard is not None:
            is_left = self._where(_is_scalar)
            shown = standard._row_texts[self.rows]
            is_left[is_left] = self.texts[is_left] != shown[is_left]
            is_left[is_left] = ~mask_of(
                map(standard._includes, shown[is_left], self.texts[is_left])
            )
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
        if len(place.path) == 1 and place.depth < len(depths):
            for group in depths[place.depth]:
                is_moved[group.rows] = group.values(key) == group.inner
        lifting = _lifting_keys(place.path)
        layers = (
            self._lines.line(row).layers[place.depth] for row in rows[~is_moved[rows]].tolist()
        )
        return all(layer.lifted_keys in lifting or layer.inner_key == key for layer in layers)

    @cached_property
    def _row_texts(self) -> Objects:
        texts: Objects = np.full(len(self._lines), None, object)
        texts[self.rows] = self.texts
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
        codes, texts = numbered(self.texts[several].tolist(), len(several))
        codes = numbered(identities(texts), len(texts))[0][codes]
        firsts = several[np.unique(self.rows[several] * len(texts) + codes, return_index=True)[1]]
        is_kept = np.ones(len(self.rows), bool)
        is_kept[several] = False
        is_kept[firsts] = True
        # A header may be a copy of another value, even if their texts differ.
        headers = firsts[self._where(lambda place: place.source is Source.HEADER)[firsts]]
        headers = headers[np.bincount(self.rows[firsts])[self.rows[headers]] > 1]
        rows = np.unique(self.rows[headers])
        values = dict(zip(rows.tolist(), self._column.values_of(rows), strict=True))
        for index in headers.tolist():
            is_kept[index] = self.texts[index] in values[self.rows.item(index)].own_texts
        self._chosen = self._chosen[is_kept]
        self._values = self._values[is_kept]
        self.rows = self.rows[is_kept]
        self.texts = self.texts[is_kept]

    def _where(self, accepts: Callable[[Place], bool]) -> Mask:
        return self._column.where(lambda place, _: accepts(place))[self._chosen]


def spelled_types(counts: Counter[str]) -> Counter[str]:
    """Count the types that texts spell, given the count of each text."""
    candidates = [text for text in counts if not text.lstrip(_NUMBER_SIGNS)]
    is_number = accepted_texts(_ANY_NUMBER, candidates).tolist()
    numbers = sum(map(counts.__getitem__, compress(candidates, is_number)))
    booleans = counts["true"] + counts["false"]
    return +Counter(number=numbers, boolean=booleans, string=counts.total() - numbers - booleans)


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
