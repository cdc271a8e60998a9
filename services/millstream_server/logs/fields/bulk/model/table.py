"""The table of one field's occurrences in many lines, from which all readers take their values.

For ``status`` in the lines ``{"status":503,"msg":"not status=200"}`` and ``ok status=200``::

    row   location   value   role
    0     layer   503     own
    0     pair    200     mention
    1     pair    200     own

Lines with the same shape and the same locations have the same roles. The table calls ``precedence``
once for each such *pattern*, and has no rule of its own.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from itertools import compress, count, repeat
from typing import Any, NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import (
    IRREGULAR,
    TEXT_LENGTH_MAX,
    Booleans,
    Cell,
    fits_cell,
)
from millstream_server.logs.columns.coded_values import ONLY_TEXTS, CodedValues
from millstream_server.logs.columns.lists import (
    Objects,
    booleans_of,
    containing,
    integers_of,
    lengths_of,
    numbered,
)
from millstream_server.logs.columns.table import Cells, Integers, group_rows, occurrence_numbers
from millstream_server.logs.columns.text_column import accepted_texts
from millstream_server.logs.columns.text_tests import TextTest
from millstream_server.logs.fields.extraction.locations import (
    FieldLocation,
    Kind,
    LineShape,
    Position,
    Role,
)
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.own_values.cells import cell_of, counted_cell
from millstream_server.logs.fields.own_values.counted_texts import counted_text
from millstream_server.logs.fields.own_values.precedence import Roles, roles_of
from millstream_server.logs.fields.own_values.values import LineValues, is_present, is_seen
from millstream_server.logs.fields.parsing.json_object import JsonNumber

# The locations of a line are a set of bits, of which each integer holds this many.
_BITS = 60
# Lines with more occurrences are rarely equal, so they are not compared. The value is arbitrary.
_COMPARED_VALUES_MAX = 8
_NO_ROWS = np.zeros(0, np.intp)


class LocatedValues(NamedTuple):
    """The values that some lines have at one location."""

    location: FieldLocation
    #: A row may repeat.
    rows: Integers
    values: CodedValues

    @classmethod
    def of_texts(cls, location: FieldLocation, rows: Integers, texts: Objects) -> "LocatedValues":
        """Return one text for each of some rows."""
        return cls(location, rows, CodedValues.of(texts, ONLY_TEXTS))

    def only(self, is_kept: Booleans) -> "LocatedValues":
        """Return some of the values."""
        return LocatedValues(self.location, self.rows[is_kept], self.values[is_kept])


class LineShapes(NamedTuple):
    """The shape of each of some lines."""

    #: For each line, an index in ``distinct``.
    codes: Integers
    distinct: Sequence[LineShape]


class FieldOccurrences:
    """Each public array has an element for each occurrence."""

    def __init__(
        self, name: str, shapes: LineShapes, located: Iterable[LocatedValues], is_unread: Booleans
    ) -> None:
        #: The lines about which the table says nothing, because they are huge or too deep.
        self.is_unread = is_unread
        parts = [part for part in located if len(part.rows)]
        self.rows: Integers = np.concatenate([_NO_ROWS, *(part.rows for part in parts)])
        #: The values as JSON has them.
        self.coded = CodedValues.concatenated([part.values for part in parts])
        self.locations = list(dict.fromkeys([part.location for part in parts]))
        # Occurrences at the same location in lines of the same pattern form a *case*. With only one
        # location, the shape determines it.
        self._case_codes = shapes.codes.take(self.rows)
        if len(self.locations) > 1:
            self._case_codes, cases = self._cases_in(name, shapes, parts)
        else:
            locations = frozenset(self.locations)
            cases = {
                code: (self.locations[0], roles_of(name, shapes.distinct[code], locations))
                for code in np.bincount(self._case_codes).nonzero()[0].tolist()
            }
        self._cases = cases
        self._codes_by_role: dict[tuple[FieldLocation, Role | None], list[int]] = defaultdict(list)
        for code, (location, roles) in cases.items():
            self._codes_by_role[location, roles.get(location)].append(code)

    def _cases_in(
        self, name: str, shapes: LineShapes, parts: Sequence[LocatedValues]
    ) -> tuple[Integers, dict[int, tuple[FieldLocation, Roles]]]:
        """Return the case of each occurrence, and the location and the line's roles in each
        case."""
        part_locations, _ = numbered([part.location for part in parts], len(parts))
        location_codes = part_locations.repeat([len(part.rows) for part in parts])
        bits = np.zeros((1 + len(self.locations) // _BITS, len(self.is_unread)), np.int64)
        for part, code in zip(parts, part_locations.tolist(), strict=True):
            bits[code // _BITS][part.rows] |= 1 << code % _BITS
        shape_codes = shapes.codes.take(self.rows)
        patterns, _ = group_rows(len(self.rows), [shape_codes, *bits.take(self.rows, axis=1)])
        codes, firsts = group_rows(len(self.rows), [patterns, location_codes])
        keys = list(zip(patterns[firsts].tolist(), shape_codes[firsts].tolist(), strict=True))
        locations = [self.locations[code] for code in location_codes[firsts].tolist()]
        by_pattern = defaultdict(list)
        for key, location in zip(keys, locations, strict=True):
            by_pattern[key].append(location)
        roles = {
            (pattern, shape): roles_of(name, shapes.distinct[shape], frozenset(own))
            for (pattern, shape), own in by_pattern.items()
        }
        return codes, {
            code: (location, roles[keys[code]]) for code, location in enumerate(locations)
        }

    def where(self, accepts: Callable[[FieldLocation, Role | None], bool]) -> Booleans:
        """Return the occurrences with an accepted location and role. An ignored one has no role."""
        accepted = []
        for (location, role), codes in self._codes_by_role.items():
            if accepts(location, role):
                accepted += codes
        if len(accepted) in (0, len(self._cases)):
            is_accepted = np.empty(len(self.rows), bool)
            is_accepted.fill(bool(accepted))
            return is_accepted
        by_case = np.zeros(max(self._cases) + 1, bool)
        by_case[accepted] = True
        return by_case.take(self._case_codes)

    def rows_with(self, chosen: "Booleans | Integers") -> Booleans:
        """Return the lines that have any of some occurrences."""
        rows = np.zeros(len(self.is_unread), bool)
        rows[self.rows[chosen]] = True
        return rows

    def exists(self, *, with_mentions: bool) -> Booleans:
        """Return ``LineValues.exists`` for each line."""
        is_found = self._seen(with_mentions=with_mentions)
        is_level = self.where(lambda location, role: role is Role.OWN and location.rank is not None)
        is_found |= self._seen(with_mentions=True) & self.rows_with(is_level)[self.rows]
        return self.rows_with(is_found & self.where(lambda location, _: is_present(location)))

    def accepted_by(
        self, test: TextTest, *, with_mentions: bool, with_displaced: bool = False
    ) -> Booleans:
        """Return the lines in which a test accepts any of ``LineValues.texts``."""
        has_text = self.where(lambda location, _: location.kind is not Kind.OBJECT)
        is_compared = self._seen(with_mentions=with_mentions, with_displaced=with_displaced)
        chosen = np.flatnonzero(has_text & is_compared)
        codes, texts = self.texts_at(chosen)
        is_accepted = accepted_texts(test, texts).copy()
        has_break = booleans_of(map(str.endswith, texts, repeat("\n")))
        stripped = [text.rstrip("\r\n") for text in compress(texts, has_break.tolist())]
        is_accepted[has_break] |= accepted_texts(test, stripped)
        return self.rows_with(chosen[is_accepted[codes]])

    def texts_at(self, chosen: Integers) -> tuple[Integers, list[str]]:
        """Return the distinct texts of some occurrences, and the index of each one's text."""
        return self.coded[chosen].numbered(self._texts_of)

    def _texts_of(self, values: list[Any]) -> Iterable[str]:
        if not self.coded.types.isdisjoint((bool, dict, type(None))):
            values = ["" if type(value) is dict else as_text(value) for value in values]
        return values if self.coded.types == ONLY_TEXTS else map(str, values)

    @cached_property
    def cells(self) -> Cells:
        """``cell_of`` for each line."""
        return self.reduced(cell_of)

    @cached_property
    def counted_cells(self) -> Cells:
        """``counted_cell`` for each line."""
        chosen = np.flatnonzero(self.where(lambda _, role: role is Role.OWN))
        spellings, texts = self.texts_at(chosen)
        codes = spellings
        if JsonNumber in self.coded.types:
            codes, texts = self.coded[chosen].numbered(_counted_texts)
            # Whether a value is a copy of another depends on how both are written.
            spellings = spellings * len(texts) + codes
        fits = np.ones(len(texts), bool)
        return self._reduced(counted_cell, chosen, codes, texts, fits, spellings=spellings)

    def reduced(self, read: Callable[[LineValues], Cell]) -> Cells:
        """Return the result of a function for each line. For a line with only one text, which is
        its own value and fits a cell, the result must be that text."""
        chosen = np.flatnonzero(self.where(lambda _, role: role is not None))
        codes, texts = self.texts_at(chosen)
        return self._reduced(read, chosen, codes, texts, _fitting(texts), spellings=codes)

    def values_of(self, rows: Integers) -> list[LineValues]:
        """Return the values of some distinct lines."""
        found: dict[int, list[tuple[FieldLocation, object]]] = {row: [] for row in rows.tolist()}
        is_wanted = np.zeros(len(self.is_unread), bool)
        is_wanted[rows] = True
        chosen = np.flatnonzero(is_wanted[self.rows])
        roles: dict[int, Roles] = {}
        columns = (self.rows[chosen], self._case_codes[chosen], self.coded[chosen].objects())
        for row, code, value in zip(*(each.tolist() for each in columns), strict=True):
            location, roles[row] = self._cases[code]
            found[row].append((location, value))
        return [LineValues(occurrences, roles.get(row, {})) for row, occurrences in found.items()]

    def _seen(self, *, with_mentions: bool, with_displaced: bool = False) -> Booleans:
        return self.where(
            lambda location, role: is_seen(
                location, role, with_mentions=with_mentions, with_displaced=with_displaced
            )
        )

    def _reduced(
        self,
        read: Callable[[LineValues], Cell],
        chosen: Integers,
        codes: Integers,
        texts: list[str],
        fits: Booleans,
        *,
        spellings: Integers,
    ) -> Cells:
        """A *plain* line has its only text as its cell. The others are read, once for each distinct
        combination of the chosen occurrences. Equal ``spellings`` mark interchangeable values."""
        rows = self.rows[chosen]
        row_codes = np.full(len(self.is_unread), len(texts))
        row_codes[rows] = spellings
        is_plain = self.where(_is_plain)[chosen] & fits[codes] & (row_codes[rows] == spellings)
        row_codes[rows] = codes
        if any(role is not Role.OWN for _, role in self._codes_by_role):
            is_plain &= self.rows_with(self.where(lambda _, role: role is Role.OWN))[rows]
        distinct: list[Cell] = [*texts, None, IRREGULAR]
        if not is_plain.all():
            is_other = self.rows_with(chosen[~is_plain])[rows]
            others, groups, examples = self._alike(chosen[is_other], spellings[is_other])
            numbers: dict[Cell, int] = defaultdict(count(len(distinct)).__next__)
            numbers.update(zip(distinct, count()))
            cells = map(read, self.values_of(others[examples]))
            row_codes[others] = integers_of(map(numbers.__getitem__, cells), len(examples))[groups]
            distinct = list(numbers)
        row_codes[self.is_unread] = len(texts) + 1
        is_used = np.bincount(row_codes, minlength=len(distinct)) > 0
        return Cells((is_used.cumsum() - 1)[row_codes], list(compress(distinct, is_used.tobytes())))

    def _alike(self, chosen: Integers, codes: Integers) -> tuple[Integers, Integers, Integers]:
        """Return the lines of some occurrences, and ``group_rows`` by their cases and texts."""
        order = self.rows[chosen].argsort(kind="stable")
        rows = self.rows[chosen[order]]
        slots = occurrence_numbers(rows)
        owners = (slots == 0).cumsum() - 1
        keys, _ = group_rows(len(rows), [self._case_codes[chosen[order]], codes[order]])
        is_surplus = slots >= _COMPARED_VALUES_MAX
        keys[is_surplus] = owners[is_surplus]
        slots[is_surplus] = _COMPARED_VALUES_MAX
        matrix = np.full((slots.max() + 1, owners[-1] + 1), -1)
        matrix[slots, owners] = keys
        return rows[slots == 0], *group_rows(matrix.shape[1], list(matrix))


def _counted_texts(values: list[Any]) -> list[str]:
    return ["" if type(value) is dict else counted_text(value) for value in values]


def _is_plain(location: FieldLocation, role: Role | None) -> bool:
    is_single = location.position is not Position.ELEMENT
    return is_single and location.kind is Kind.SCALAR and location.rank is None


def _fitting(texts: Sequence[str]) -> Booleans:
    """Return ``fits_cell`` for each text."""
    fits: Booleans = lengths_of(texts) <= TEXT_LENGTH_MAX
    joined = "".join(texts)
    if "\n" in joined or not joined.isascii():
        doubtful = np.flatnonzero(containing(texts, "\n") | ~booleans_of(map(str.isascii, texts)))
        fits[doubtful] = [fits_cell(texts[index]) for index in doubtful.tolist()]
    return fits
