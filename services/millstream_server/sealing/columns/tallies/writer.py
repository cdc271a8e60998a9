"""Computes the tally block of a row group. No I/O.

The block skips huge lines, and lines with names beyond the most frequent ones. A row group gets no
block if it has few rows, if most rows would be skipped or many need the line parser, or if the
block would be too large. One with too many names, as with IDs as JSON keys, gets no cell blocks
either. Searches parse the rows that no block describes, and a missing block causes no rewrite.
"""

import re
from collections.abc import Sequence
from itertools import chain, compress, filterfalse
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from msgspec import msgpack

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import booleans_of, integers_of
from millstream_server.logs.columns.table import Integers, group_rows, occurrence_numbers
from millstream_server.logs.derived_fields.listable_names import is_listable
from millstream_server.logs.fields.bulk.listed_values import ListedValues, listed_values
from millstream_server.logs.fields.bulk.names import LineNames
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.names import IMPLICIT_NAMES
from millstream_server.logs.fields.own_values.value_groups import group_texts
from millstream_server.logs.fields.parsing.keys import SERVICE
from millstream_server.sealing.columns.packing import Packed, PackedNumbers
from millstream_server.sealing.columns.tallies.kept_values import kept_values
from millstream_server.sealing.columns.tallies.layout import (
    COUNTS_LINE,
    IS_ALONE,
    IS_ORIGINAL,
    IS_VALUE,
    FieldDirectory,
    StoredTallies,
    may_be_rare,
)
from millstream_server.sealing.columns.tallies.slices import SlicePlan

# A search parses fewer lines in about the time that the bulk parser needs to start.
_ROWS_MIN = 64
# Each name has a fixed cost. The rows with further names are skipped.
_NAMES_MAX = 600
# Listing a name, or looking for it in a single line, takes about as long as sealing this many
# bytes. Any row group may take some further steps of these kinds.
_LINE_BYTES_PER_STEP = 200
_FREE_STEPS = 8000
# A field is rare if it has this few values, or is in this share of the rows of its services.
_RARE_VALUES_MAX = 32
_RARE_SHARE_MAX = 0.05
# The entries of such a row group take about as much space as the block of a full one.
_SMALL_GROUP_ROWS = 4096
_SMALL_GROUP_ENTRIES = 80_000
_LINE_BYTES_PER_BLOCK_BYTE = 20
_SMALL_BLOCK_BYTES = 65_536
# MessagePack cannot hold a surrogate, and an abbreviation counts as the value that it stands for.
_UNSTORABLE = re.compile("[\ud800-\udfff]|]…")


class _FieldEntries(NamedTuple):
    """The symbols of a field, and their occurrences."""

    name: str
    is_rare: bool
    #: These two have an element for each symbol.
    texts: list[str | None]
    flags: Integers
    #: These two have an element for each occurrence.
    rows: Integers
    symbols: Integers
    omitted_lines_max: int
    omitted_values: int


def tally_block(lines: ParsedLines, keys: pa.Array, sort_ms: Integers) -> bytes:
    """Return the block of a row group, which is empty if it is not worth storing. Raises
    TooManyNamesError."""
    if len(lines) < _ROWS_MIN:
        return b""
    line_bytes = int(lines.raw.sizes.sum())
    steps_max = _FREE_STEPS + line_bytes // _LINE_BYTES_PER_STEP
    listed = _names_in(lines, steps_max)
    if listed is None or listed.single_reads > steps_max:
        return b""
    builder = _BlockBuilder(lines, sort_ms, listed.is_unnamed | lines.is_unread)
    names = {*IMPLICIT_NAMES, *listed.counts}
    for found in listed_values(lines, names, listed, lambda: keys, group_texts):
        builder.add(found)
    block = msgpack.encode(builder.finish())
    bytes_max = max(_SMALL_BLOCK_BYTES, line_bytes // _LINE_BYTES_PER_BLOCK_BYTE)
    return block if len(block) <= bytes_max else b""


def _names_in(lines: ParsedLines, steps_max: int) -> LineNames | None:
    """Return the names to store, or None if most rows would be skipped."""
    listed = LineNames(lines, is_listable, with_prefixes=False, cost_max=steps_max)
    if len(listed.counts) > _NAMES_MAX:
        kept = dict(listed.counts.most_common(_NAMES_MAX))
        if len(listed.counts) - len(kept) > len(lines):  # A second pass would hardly leave a row.
            return None
        listed = LineNames(lines, kept.__contains__, with_prefixes=False)
    return listed if 2 * (listed.is_unnamed | lines.is_unread).sum() <= len(lines) else None


class _BlockBuilder:
    def __init__(self, lines: ParsedLines, sort_ms: Integers, is_skipped: Booleans) -> None:
        services = lines.cells(SERVICE)
        self._plan = SlicePlan.of(services, sort_ms)
        self._slices = self._plan.slices_of(services, sort_ms)
        self._services = self._plan.slice_services.take(self._slices)
        self._service_sizes = np.bincount(self._services)
        self._is_skipped = is_skipped
        self._fields: list[_FieldEntries] = []

    def add(self, found: ListedValues) -> None:
        rows = found.rows
        codes, distinct = found.numbered
        services = self._services.take(rows)
        is_rare = self._is_rare(found, services)
        flags = (
            IS_VALUE
            + found.type_codes
            + IS_ORIGINAL * found.is_original
            + COUNTS_LINE * found.counts_line
            + IS_ALONE * (is_rare and found.is_alone)
        )
        texts: list[str | None] = [*distinct]
        if not all(map(str.isascii, distinct)):
            self._skip_unstorable(texts, found)
        kept = kept_values(distinct, codes, services, len(self._slices))
        if kept:
            texts = [*compress(texts, kept.is_kept.tobytes()), None]
            codes = np.where(kept.is_kept, kept.is_kept.cumsum() - 1, len(texts) - 1).take(codes)
        if isinstance(flags, int):
            flags = np.full(len(texts), flags)
        else:
            symbols, examples = group_rows(len(rows), [codes, flags])
            texts = [texts[code] for code in codes[examples].tolist()]
            flags = flags[examples]
            codes = symbols
        if is_rare and len(others := found.rows_without_value):
            rows = np.append(rows, others)
            codes = np.append(codes, np.full(len(others), len(texts)))
            flags = np.append(flags, 0)
            texts.append(None)
        omitted = (kept.omitted_lines_max, kept.omitted_values) if kept else (0, 0)
        self._fields.append(_FieldEntries(found.name, is_rare, texts, flags, rows, codes, *omitted))

    def finish(self) -> StoredTallies:
        rare = [field for field in self._fields if field.is_rare]
        fields = rare + [field for field in self._fields if not field.is_rare]
        is_small = len(self._slices) <= _SMALL_GROUP_ROWS
        is_small &= sum(len(field.rows) for field in fields) <= _SMALL_GROUP_ENTRIES
        by_row = fields if is_small else rare
        directory = FieldDirectory(
            [field.name for field in fields],
            [len(field.texts) for field in fields],
            [field.omitted_lines_max for field in fields],
            [field.omitted_values for field in fields],
            [len(field.rows) for field in by_row],
            len(rare),
        )
        owners = np.arange(len(fields)).repeat(directory.symbol_counts)
        numbers, texts = _sorted_texts([*chain.from_iterable(field.texts for field in fields)])
        # Symbols are stored in the order of their texts. ``ranks`` has their new indexes.
        order = np.lexsort((numbers, owners))
        ranks = np.split(
            occurrence_numbers(owners)[order.argsort()], np.cumsum(directory.symbol_counts)
        )
        symbols = [own.take(field.symbols) for field, own in zip(fields, ranks, strict=False)]
        slice_count = len(self._plan.slice_services)
        slices = np.where(self._is_skipped, slice_count, self._slices)
        counts = [np.zeros((slice_count + 1, 0), np.intp)]
        for field, own in zip(fields[len(by_row) :], symbols[len(by_row) :], strict=True):
            width = len(field.texts)
            places = slices.take(field.rows) * width + own
            counts.append(np.bincount(places, None, (slice_count + 1) * width).reshape(-1, width))
        return StoredTallies(
            self._plan,
            np.bincount(slices, minlength=slice_count)[:slice_count].tolist(),
            PackedNumbers.of(np.flatnonzero(self._is_skipped)),
            Packed.of(msgpack.encode(directory)),
            Packed.of(msgpack.encode(texts)),
            PackedNumbers.of_runs(numbers[order], directory.symbol_counts),
            PackedNumbers.of(_joined([field.flags for field in fields])[order]),
            PackedNumbers.of(np.hstack(counts)[:slice_count].ravel()),
            *self._entries([field.rows for field in by_row], _joined(symbols[: len(by_row)])),
        )

    def _is_rare(self, found: ListedValues, services: Integers) -> bool:
        if len(services) > _RARE_VALUES_MAX:
            row_count = self._service_sizes[np.bincount(services).nonzero()].sum()
            if len(services) > _RARE_SHARE_MAX * row_count:
                return False
        # A search reads a header without parsing, even if its values are IDs.
        return may_be_rare(found.name) and not found.is_in_headers

    def _skip_unstorable(self, texts: list[str | None], found: ListedValues) -> None:
        codes, distinct = found.numbered
        doubtful = np.flatnonzero(~booleans_of(map(str.isascii, distinct))).tolist()
        unstorable = [code for code in doubtful if _UNSTORABLE.search(distinct[code])]
        self._is_skipped[found.rows[np.isin(codes, unstorable)]] = True
        for code in unstorable:
            texts[code] = None

    def _entries(
        self, field_rows: Sequence[Integers], symbols: Integers
    ) -> tuple[PackedNumbers, PackedNumbers, PackedNumbers]:
        """Return the steps of the listed rows, and the listed row and the symbol of each entry."""
        rows = _joined(field_rows)
        sizes = list(map(len, field_rows))
        listed, examples = group_rows(len(rows), [self._services.take(rows), rows])
        owners = np.arange(len(sizes)).repeat(sizes)
        order = (owners * len(examples) + listed).argsort(kind="stable")
        return (
            PackedNumbers.of(np.diff(rows[examples], prepend=0) % len(self._slices)),
            PackedNumbers.of_runs(listed[order], sizes),
            PackedNumbers.of(symbols[order]),
        )


def _sorted_texts(texts: Sequence[str | None]) -> tuple[Integers, list[str]]:
    """Return the number of each text, and the distinct texts. Integers come first, by their size,
    so that those of one field get numbers with small differences."""
    distinct = [str(text) for text in dict.fromkeys(texts) if text is not None]
    integers = sorted(sorted(filter(str.isdigit, distinct)), key=len)
    distinct = [*integers, *filterfalse(str.isdigit, distinct)]
    numbers = {text: number for number, text in enumerate([None, *distinct])}
    return integers_of(map(numbers.__getitem__, texts), len(texts)), distinct


def _joined(arrays: Sequence[Integers]) -> Integers:
    return np.concatenate([np.zeros(0, np.intp), *arrays])
