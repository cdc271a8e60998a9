"""Derives the cells of a field from the places at which the lines have its name.

A *place* is one source of values, such as the group ``status`` of an access line, or the first
header called ``service``. The rules of precedence between places exist only in the parser, so this
module asks the parser about one line of each *pattern*. Lines have the same pattern if they have
values at the same places, the same of these values are equal, and none is treated specially.

For example, ``{"user":"kim","message":"for user=eve"}`` and ``{"user":"bo","message":"user=al"}``
have one pattern. The parser shows which of the two values the first line's cell has, and the second
line gets the same cell with its own values.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from itertools import compress, count, repeat
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import (
    IRREGULAR,
    TEXT_LENGTH_MAX,
    Cell,
    CellReadings,
    Mask,
    fits_cell,
)
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.lists import (
    Objects,
    containing,
    identical_to,
    integers_of,
    lengths_of,
    mask_of,
    objects_of,
)
from millstream_server.logs.columns.parsing.members.flat import MISSING
from millstream_server.logs.columns.table import Cells, Integers, group_rows
from millstream_server.logs.line.fields import ZERO_IDS, LineField
from millstream_server.logs.line.formats.json_object import JsonNumber
from millstream_server.logs.line.formats.stack_traces import STACK_KEY, stack_trace_in

# The parser reads each line that has more values for a field.
_VALUES_PER_LINE_MAX = 8
_FURTHER_VALUES = object()
_SCALARS = frozenset((str, int, JsonNumber))
# These texts may equal a JSON constant beside them.
_CONSTANTS = ("null", "true", "false")
# The code of every text that no cell can hold.
_UNFIT = -1
_NO_SLOT = -1


class Place(NamedTuple):
    """At most one input for each of some rows."""

    rows: Integers
    #: An input is ``MISSING`` if its row has no value here.
    inputs: Sequence[Hashable]
    #: The index of each row's input. None if each row has the input at its own index.
    indexes: Integers | None = None
    #: The keys that lead to the values, if they are members of a layer.
    path: tuple[str, ...] = ()

    @classmethod
    def by_occurrence(
        cls, rows: Integers, occurrences: Integers, values: Objects
    ) -> Iterator["Place"]:
        """Divide values into the first of each row, the second of each row, and so on. If a row
        has too many values, one input that is not a text stands for the remaining ones."""
        for occurrence in range(min(occurrences.max(initial=-1) + 1, _VALUES_PER_LINE_MAX)):
            is_own = occurrences == occurrence
            yield cls(rows[is_own], values[is_own].tolist())
        crowded = rows[occurrences == _VALUES_PER_LINE_MAX]
        if len(crowded):
            yield cls(crowded, [_FURTHER_VALUES] * len(crowded))


def header_places(headers: HeaderSets, field: LineField) -> Iterator[Place]:
    """Yield the places of a field among the headers of some lines."""
    for _, sets, values in headers.distinct.named(field.header_names):
        inputs = objects_of(repeat(MISSING), len(headers.distinct))
        has_value = ~identical_to(values, None)
        present = objects_of(values, len(values))[has_value]
        decoded = map(bytes.decode, present, repeat("utf-8"), repeat("replace"))
        inputs[sets[has_value]] = objects_of(decoded, int(has_value.sum()))
        yield Place(np.arange(len(headers.codes)), inputs.tolist(), headers.codes)


class FieldInputs:
    """Collects the places of one field."""

    def __init__(self, field: LineField, row_count: int, *, has_any_text: bool = False) -> None:
        """``has_any_text`` means that the cells also hold the texts that fail ``fits_cell``."""
        self._field = field
        self._has_any_text = has_any_text
        self._numbers: dict[Hashable, int] = defaultdict(count(1).__next__, {MISSING: 0})
        # For each place, the rows that have a value there, and the numbers of their inputs.
        self._places: list[tuple[Integers, Integers]] = []
        self._value_counts = np.zeros(row_count, np.intp)

    def add(self, place: Place) -> Integers:
        """Add a place, and return the rows that have a value there."""
        numbers = integers_of(map(self._numbers.__getitem__, place.inputs), len(place.inputs))
        if place.indexes is not None:
            numbers = numbers[place.indexes]
        present = np.flatnonzero(numbers)
        rows = place.rows[present]
        if len(rows):
            self._places.append((rows, numbers[present]))
            self._value_counts[rows] += 1
        return rows

    @property
    def is_crowded(self) -> Mask:
        """The lines with so many values that only the parser can determine their cells."""
        return self._value_counts > _VALUES_PER_LINE_MAX

    def cells(
        self, contexts: Sequence[Integers], unsure: Integers, cell_at: Callable[[int], Cell]
    ) -> Cells:
        """Return the column. Lines have the same pattern only if they are equal in each of the
        ``contexts``. ``cell_at`` asks the parser, which reads all ``unsure`` rows."""
        cells = _CellNumbers()
        codes = np.full(len(self._value_counts), cells[None], np.intp)
        is_decided = ~self.is_crowded
        is_decided[unsure] = False
        rows = np.flatnonzero(is_decided & (self._value_counts > 0))
        if len(rows):
            slots = self._slots(rows, self._input_codes(cells))
            codes[rows] = slots.cell_codes([each[rows] for each in contexts], cells, cell_at)
        others = np.flatnonzero(~is_decided).tolist()
        codes[others] = list(map(cells.__getitem__, map(cell_at, others)))
        is_used = np.bincount(codes, minlength=len(cells)) > 0
        return Cells((np.cumsum(is_used) - 1)[codes], list(compress(cells, is_used.tolist())))

    def _input_codes(self, cells: "_CellNumbers") -> Integers:
        """Return a code for each input. An *ordinary* input, which the parser treats like any other
        text, gets the number of that text among the cells. The others get negative codes."""
        inputs = list(self._numbers)
        codes = _UNFIT - 1 - np.arange(len(inputs))
        if self._field.is_level:  # The parser interprets the name of a level.
            return codes
        is_scalar = list(map(_SCALARS.__contains__, map(type, inputs)))
        texts = list(map(str, compress(inputs, is_scalar)))
        fits = np.ones(len(texts), bool) if self._has_any_text else _fitting(texts)
        special = {*_CONSTANTS, ZERO_IDS.get(self._field.name)}
        is_ordinary = fits & ~mask_of(map(special.__contains__, texts))
        if STACK_KEY in self._field.names[1:]:  # This alias counts only for a stack trace.
            is_ordinary &= mask_of(map(stack_trace_in, texts))
        scalars = np.flatnonzero(is_scalar)
        codes[scalars[~fits]] = _UNFIT
        ordinary = map(cells.__getitem__, compress(texts, is_ordinary.tolist()))
        codes[scalars[is_ordinary]] = integers_of(ordinary, int(is_ordinary.sum()))
        return codes

    def _slots(self, rows: Integers, input_codes: Integers) -> "_ValueSlots":
        shape = int(self._value_counts[rows].max()), len(rows)
        slots = _ValueSlots(rows, np.zeros(shape, np.intp), np.full(shape, _UNFIT))
        indexes = np.full(len(self._value_counts), -1)
        indexes[rows] = np.arange(len(rows))
        # The position of each row's next free slot, in the flattened matrices.
        free = np.arange(len(rows))
        for number, (own_rows, numbers) in enumerate(self._places, 1):
            own = indexes[own_rows]
            is_kept = own >= 0
            own = own[is_kept]
            positions = free[own]
            slots.places.ravel()[positions] = number
            slots.codes.ravel()[positions] = input_codes[numbers[is_kept]]
            free[own] = positions + len(rows)
        return slots


def _fitting(texts: Sequence[str]) -> Mask:
    """Return ``fits_cell`` for each text."""
    fits: Mask = lengths_of(texts) <= TEXT_LENGTH_MAX
    doubtful = np.flatnonzero(containing(texts, "\n") | ~mask_of(map(str.isascii, texts)))
    fits[doubtful] = list(map(fits_cell, map(texts.__getitem__, doubtful.tolist())))
    return fits


class _CellNumbers(defaultdict[Cell, int]):
    """Numbers each cell at its first lookup."""

    def __init__(self) -> None:
        super().__init__(count().__next__)


class _ValueSlots(NamedTuple):
    """The values of some rows. In each matrix, *slot* n is the n-th value of every row."""

    rows: Integers
    #: The number of each value's place, or 0 in an unused slot.
    places: Integers
    codes: Integers

    def cell_codes(
        self, contexts: Sequence[Integers], cells: _CellNumbers, cell_at: Callable[[int], Cell]
    ) -> Integers:
        """Return the number of each row's cell."""
        texts = objects_of(cells, len(cells))
        keys = [*contexts, *self.places, *self._equalities()]
        patterns, examples = group_rows(len(self.rows), keys)
        constants = np.zeros(len(examples), np.intp)
        value_slots = np.full(len(examples), _NO_SLOT)
        templates = []
        for pattern, example in enumerate(examples.tolist()):
            cell = cell_at(self.rows.item(example))
            own = enumerate(self.codes[:, example].tolist())
            slot_of = {texts[code]: slot for slot, code in own if code >= 0}
            if isinstance(cell, CellReadings) and not slot_of.keys().isdisjoint(cell.texts):
                templates.append((pattern, cell, slot_of))
            elif cell is not IRREGULAR and cell in slot_of:
                value_slots[pattern] = slot_of[cell]
            else:
                constants[pattern] = cells[cell]
        row_slots = value_slots[patterns]
        own_values = self.codes[row_slots, np.arange(len(patterns))]
        codes = np.where(row_slots == _NO_SLOT, constants[patterns], own_values)
        for pattern, cell, slot_of in templates:
            indexes = np.flatnonzero(patterns == pattern)
            own_codes = self.codes[:, indexes]
            groups, distinct = group_rows(len(indexes), list(own_codes))
            filled = _filled(cell, slot_of, texts, own_codes[:, distinct])
            codes[indexes] = integers_of(map(cells.__getitem__, filled), len(distinct))[groups]
        return codes

    def _equalities(self) -> Iterator[Integers]:
        """Yield for each slot the first slot with the same ordinary value, or the special code."""
        for slot, codes in enumerate(self.codes):
            first_slots = np.full(len(codes), slot)
            for earlier in reversed(range(slot)):
                first_slots[self.codes[earlier] == codes] = earlier
            yield np.where(codes >= 0, first_slots, codes)


def _filled(
    example: CellReadings, slot_of: dict[str, int], texts: Objects, codes: Integers
) -> Iterator[CellReadings]:
    """Yield a cell like the example for each column of ``codes``, with that column's values."""

    def replacements(text: str | None) -> list[str | None]:
        if text is None or text not in slot_of:
            return [text] * codes.shape[1]
        return list(texts[codes[slot_of[text]]])

    unsorted = zip(*map(replacements, example.texts), strict=True)
    values = replacements(example.value)
    return map(CellReadings, values, map(tuple, map(sorted, unsorted)), repeat(example.exists))
