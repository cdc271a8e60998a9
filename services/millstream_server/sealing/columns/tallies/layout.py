"""The format of a tally block, which is MessagePack. No I/O.

A field has *symbols*: the distinct combinations of a text and of the flags below. The fields, and
thus the symbols, are numbered with the rare fields first. Each array is compressed separately, so
that zstd can adapt to its numbers, and a reader decompresses only the arrays that it needs.
"""

from functools import lru_cache

import msgspec

from millstream_server.logs.derived_fields.listable_names import is_listable
from millstream_server.logs.fields.bulk.parsed_lines import has_cells
from millstream_server.logs.fields.extraction.names import IMPLICIT_NAMES
from millstream_server.sealing.columns.packing import Packed, PackedNumbers
from millstream_server.sealing.columns.tallies.slices import SlicePlan

#: The name among the cell blocks. Change its number whenever the format changes, or the same lines
#: get another list of fields. Searches then ignore the earlier blocks.
TALLY_BLOCK = "tallies 2"

#: These bits have the result of ``OwnValues.type_codes``.
TYPE_BITS = 7
#: The symbol stands for an own value, instead of only for a mention or an object.
IS_VALUE = 8
#: Exactly one symbol has this flag in each line that counts for the field's coverage.
COUNTS_LINE = 16
#: No other field shows the value, as ``message`` does for ``msg``.
IS_ORIGINAL = 32
#: The text is the line's cell, if it fits one. Only rare fields use this flag.
IS_ALONE = 64


class FieldDirectory(msgspec.Struct, frozen=True, array_like=True):
    """Each list has an element for each field, except for ``entry_counts``."""

    names: list[str]
    symbol_counts: list[int]
    #: No omitted value is in more lines than this.
    omitted_lines_max: list[int]
    #: The number of distinct omitted values.
    omitted_values: list[int]
    #: The number of *entries* of the first fields: of the rare ones, or in a small row group of
    #: all. An entry is a symbol in a row.
    entry_counts: list[int]
    rare_count: int


class StoredTallies(msgspec.Struct, frozen=True, array_like=True):
    """The whole block."""

    plan: SlicePlan
    #: The number of rows in each slice.
    slice_sizes: list[int]
    #: The rows about which the block says nothing. They belong to no slice.
    skipped_rows: PackedNumbers
    #: ``FieldDirectory`` in MessagePack.
    directory: Packed
    #: The distinct texts of all fields in MessagePack.
    texts: Packed
    #: For each field, a run with the number of each symbol's text. The texts are numbered from 1,
    #: and 0 stands for an omitted value, or for none.
    symbol_texts: PackedNumbers
    flags: PackedNumbers
    #: For each slice, the count of each symbol of the fields without entries.
    counts: PackedNumbers
    #: The *listed rows* are the rows with an entry, sorted by service. This is the distance of each
    #: from the one before, modulo the number of rows.
    listed_row_steps: PackedNumbers
    #: For each field, a run with the listed row of each entry.
    entry_rows: PackedNumbers
    #: For each entry, the index of its symbol within the field.
    entry_symbols: PackedNumbers


@lru_cache(maxsize=4096)  # Each row group asks about hundreds of names.
def may_be_rare(name: str) -> bool:
    """False if no tally block has the cells of a field."""
    return name not in IMPLICIT_NAMES and is_listable(name) and has_cells(name)
