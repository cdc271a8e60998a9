"""Reads a tally block. No I/O."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
from msgspec import msgpack

from millstream_server.logs.columns.cells import IRREGULAR, Booleans, Cell, fits_cell
from millstream_server.logs.columns.table import Cells, Integers
from millstream_server.logs.fields.bulk.own_values import are_elements, named_types
from millstream_server.logs.fields.extraction.names import OPTIONAL_PREFIXES
from millstream_server.sealing.columns.cell_blocks import joined_columns
from millstream_server.sealing.columns.tallies.layout import (
    COUNTS_LINE,
    IS_ALONE,
    IS_ORIGINAL,
    IS_VALUE,
    TYPE_BITS,
    FieldDirectory,
    StoredTallies,
)

# The frequent values of fewer rows may be quite different from those of their row group.
_TYPICAL_SHARE_MIN = 0.25
_decode_block = msgpack.Decoder(StoredTallies).decode
_decode_directory = msgpack.Decoder(FieldDirectory).decode


class FieldTally(NamedTuple):
    """The figures of one field in some rows."""

    name: str
    lines: int
    types: dict[str, int]
    is_duplicate: bool
    #: The values that the block names, with their exact counts. A text may repeat.
    texts: list[str]
    counts: list[int]
    type_codes: Integers
    #: No other value is in more lines than this.
    omitted_lines_max: int
    #: A lower bound for the number of other values.
    omitted_values: int


class TalliedRows(NamedTuple):
    """Some rows that a tally block describes."""

    rows: Integers
    fields: list[FieldTally]


class TallyBlock:
    """The block of one row group."""

    def __init__(self, block: bytes, row_count: int) -> None:
        self._stored = _decode_block(block)
        self._directory = _decode_directory(self._stored.directory.content())
        self._row_count = row_count

    def cells(self, name: str) -> Cells | None:
        """Return the cells of a field, if it is a rare one."""
        directory = self._directory
        if name not in directory.names[: directory.rare_count]:
            return None
        field = directory.names.index(name)
        symbols = _range_of(directory.symbol_counts, field)
        entries = _range_of(directory.entry_counts, field)
        stored = self._stored
        texts = [self._texts[number] for number in stored.symbol_texts.numbers(*symbols).cumsum()]
        cells: list[Cell] = [
            text if flags & IS_ALONE and text is not None and fits_cell(text) else IRREGULAR
            for text, flags in zip(texts, stored.flags.numbers(*symbols).tolist(), strict=True)
        ]
        skipped_rows = stored.skipped_rows.numbers()
        numbers, distinct = Cells.of([None, *cells, *[IRREGULAR][: len(skipped_rows)]])
        codes = np.zeros(self._row_count, np.min_scalar_type(len(distinct)))
        rows = self._listed_rows[stored.entry_rows.numbers(*entries).cumsum()]
        codes[rows] = numbers[1:].take(stored.entry_symbols.numbers(*entries))
        codes[skipped_rows] = numbers[-1]
        return Cells(codes, distinct)

    def possible_elements(self, name: str) -> Booleans:
        """Return the rows in which a field may lie in an array."""
        directory = self._directory
        if name not in directory.names and name.startswith(OPTIONAL_PREFIXES):
            name = name.partition(".")[2]
        if name not in directory.names:  # Some names are never listed.
            return np.ones(self._row_count, bool)
        symbols = _range_of(directory.symbol_counts, directory.names.index(name))
        has_arrays = are_elements(self._stored.flags.numbers(*symbols) & TYPE_BITS).any()
        is_possible = np.full(self._row_count, has_arrays)
        is_possible[self._stored.skipped_rows.numbers()] = True
        return is_possible

    def tallied(
        self, rows: Integers, read_columns: Callable[[], tuple[Cells, Integers]]
    ) -> TalliedRows | None:
        """Add up the slices that are completely among some rows, if there are any. The function
        returns the stored services and the timestamps of the row group."""
        stored = self._stored
        sizes = np.array(stored.slice_sizes)
        is_covered = np.ones(self._row_count, bool)
        is_covered[stored.skipped_rows.numbers()] = False
        rows = rows[is_covered[rows]]
        if len(self._directory.entry_counts) == len(self._directory.names):
            return self._tallied_by_row(rows)
        is_whole = sizes > 0
        if len(rows) < sizes.sum():
            slices = stored.plan.slices_of(*read_columns())
            # A column with very many notes has irregular cells in place of some services.
            if (np.bincount(slices[is_covered], minlength=len(sizes)) != sizes).any():
                return None
            is_whole &= np.bincount(slices[rows], minlength=len(sizes)) == sizes
            is_covered &= is_whole.take(slices)
        if not is_whole.any():
            return None
        frequent = stored.counts.numbers().reshape(len(sizes), -1)[is_whole].sum(axis=0)
        counts = np.append(self._entry_counts(is_covered), frequent)
        fields = self._fields(counts, has_all_rows=bool(is_covered.all()))
        return TalliedRows(np.flatnonzero(is_covered), list(fields))

    def _tallied_by_row(self, rows: Integers) -> TalliedRows | None:
        """Return None if the block names too few of the values in these rows."""
        is_covered = np.zeros(self._row_count, bool)
        is_covered[rows] = True
        counts = self._entry_counts(is_covered)
        fields = list(self._fields(counts, has_all_rows=len(rows) == self._row_count))
        is_typical = len(rows) >= _TYPICAL_SHARE_MIN * self._row_count
        if any(each.omitted_lines_max and not (is_typical and each.texts) for each in fields):
            return None
        return TalliedRows(rows, fields) if len(rows) else None

    def _entry_counts(self, is_covered: Booleans) -> Integers:
        """Return the count of each symbol that has entries, in some rows."""
        sizes = np.array(self._directory.entry_counts, np.intp)
        first_symbols = np.cumsum([0, *self._directory.symbol_counts[: len(sizes)]])
        symbols = self._stored.entry_symbols.numbers() + first_symbols[:-1].repeat(sizes)
        if not is_covered.all():
            listed = self._stored.entry_rows.runs(self._directory.entry_counts)
            symbols = symbols[is_covered[self._listed_rows].take(listed)]
        return np.bincount(symbols, minlength=first_symbols[-1])

    def _fields(self, counts: Integers, *, has_all_rows: bool) -> Iterator[FieldTally]:
        directory = self._directory
        flags = self._stored.flags.numbers()
        field_count = len(directory.names)
        owners = np.arange(field_count).repeat(directory.symbol_counts)
        counts = counts * (flags & IS_VALUE > 0)

        def totals(is_counted: Booleans) -> list[int]:
            sums: list[int] = np.bincount(owners, counts * is_counted).astype(int).tolist()
            return sums

        text_numbers = self._stored.symbol_texts.runs(directory.symbol_counts)
        is_omitted = text_numbers == 0
        omitted = totals(is_omitted)
        lines = totals(flags & COUNTS_LINE > 0)
        original = totals(flags & IS_ORIGINAL > 0)
        types = np.zeros((field_count, TYPE_BITS + 1), np.intp)
        np.add.at(types, (owners, flags & TYPE_BITS), counts)
        is_named = (counts > 0) & ~is_omitted
        texts = list(map(self._texts.__getitem__, text_numbers[is_named].tolist()))
        named_counts = counts[is_named].tolist()
        type_codes = flags[is_named] & TYPE_BITS
        bounds = owners[is_named].searchsorted(np.arange(field_count + 1)).tolist()
        for field in np.flatnonzero(types.any(axis=1)).tolist():
            own = slice(bounds[field], bounds[field + 1])
            lines_max = min(omitted[field], directory.omitted_lines_max[field])
            values_min = -(-omitted[field] // max(1, lines_max))
            yield FieldTally(
                directory.names[field],
                lines[field],
                named_types(types[field].tolist()),
                not original[field],
                texts[own],
                named_counts[own],
                type_codes[own],
                lines_max,
                directory.omitted_values[field] if has_all_rows else values_min,
            )

    @cached_property
    def _texts(self) -> list[Any]:
        return [None, *msgpack.decode(self._stored.texts.content())]

    @cached_property
    def _listed_rows(self) -> Integers:
        return self._stored.listed_row_steps.numbers().cumsum() % self._row_count


def rare_cells(
    blocks: Sequence[bytes], row_counts: Sequence[int], names: Iterable[str]
) -> dict[str, Cells]:
    """Return the cells of those fields that are rare in any of some row groups. They are irregular
    in the other row groups, whose blocks may be empty."""
    opened = _opened(blocks, row_counts)
    found = {name: [block.cells(name) if block else None for block in opened] for name in names}
    return {name: joined_columns(own, row_counts) for name, own in found.items() if any(own)}


def possible_elements(
    blocks: Sequence[bytes], row_counts: Sequence[int], names: Iterable[str], *, are_marked: bool
) -> list[Booleans]:
    """Return ``TallyBlock.possible_elements`` for some row groups. With ``are_marked``, sealing has
    made the cells of an array's members irregular in those without a block."""
    opened = list(zip(_opened(blocks, row_counts), row_counts, strict=True))
    return [
        np.concatenate(
            [
                block.possible_elements(name) if block else np.full(count, not are_marked)
                for block, count in opened
            ]
        )
        for name in names
    ]


def _opened(blocks: Sequence[bytes], row_counts: Sequence[int]) -> list[TallyBlock | None]:
    return [
        TallyBlock(block, row_count) if block else None
        for block, row_count in zip(blocks, row_counts, strict=True)
    ]


def _range_of(sizes: list[int], index: int) -> tuple[int, int]:
    start = sum(sizes[:index])
    return start, start + sizes[index]
