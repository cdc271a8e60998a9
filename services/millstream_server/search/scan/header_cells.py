"""Counts by a header, without parsing the lines that cannot add a value. No I/O.

A count by ``node`` must also find ``node=web`` in the text of a line. Most lines do not spell that
name, so their headers alone determine their cells, and each distinct set of headers is read once.
For ``headers.node``, a line must also spell ``headers``. The text index often shows that no line of
a block does, and the values are then not even read.
"""

from functools import lru_cache

import numpy as np

from millstream_server.logs.columns.table import Cells, Integers, group_rows
from millstream_server.logs.fields.bulk.model.raw_lines import event_rows
from millstream_server.logs.fields.bulk.unparsed import in_envelopes, partial_table
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.filtering.line_block import is_most
from millstream_server.search.scan.literal_rows import has_literal_in_value
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.exists import Exists

_HEADERS = "headers"


def header_cells(rows: SelectedRows, name: str) -> tuple[Cells, Integers] | None:
    """Return ``counted_cell`` as the headers determine it, and the rows whose value may change
    it. Returns None if the field is not a header, or if most lines must be parsed anyway."""
    block = rows.block
    if len(rows) <= selected_rows.HANDFUL or not block.has_headers:
        return None
    field = LineField(name)
    if field.is_level or not field.is_only_found_by_name:  # Any number may stand for a level.
        return None
    has_events = event_rows(block.row_count, rows.context.parsers, block.is_event) is not None
    if has_events and len(field.names) > 1:  # An event has no aliases.
        return None
    if not any(block.headers.distinct.named(field.header_names)):
        return None
    if not rows.context.parsers.field_names.isdisjoint(field.names):
        return None
    naming = _naming_lines(rows, field.name)
    if is_most(len(naming), len(rows)):
        return None
    sets, examples = group_rows(len(rows), [rows.headers.codes])
    placed = in_envelopes(field, rows.headers.take(examples), lambda: rows.keys)
    codes, distinct = partial_table(field, placed, len(examples)).counted_cells
    return Cells(codes[sets], distinct), naming


def _naming_lines(rows: SelectedRows, name: str) -> Integers:
    """Return the indexes of the rows whose value may have a field."""
    if _has_prefix(name) and not rows.block.may_match(ScanFilter(_HEADERS)):
        return np.zeros(0, np.intp)
    indexes: Integers = np.arange(len(rows))
    for literals in _prefilter_for(name).sets:
        indexes = indexes[has_literal_in_value(literals, rows.block, rows.rows[indexes])]
    return indexes


@lru_cache(maxsize=64)
def _prefilter_for(name: str) -> Prefilter:
    prefixes = [[_HEADERS]] if _has_prefix(name) else []
    return Prefilter([*prefixes, *Exists(LineField(name)).required()])


def _has_prefix(name: str) -> bool:
    return name.startswith(f"{_HEADERS}.")
