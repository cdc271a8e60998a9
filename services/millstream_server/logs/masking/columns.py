"""Masks columns of records.

RE2 searches the buffer of a whole column for the *hints* of a mask, which every secret matches.
Python then reads only the *candidates*, which are the items with a hint. Headers repeat, so each
distinct one is read once.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, partial
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.buffers import Strings, listed, strings_of
from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.line.parsers.parser_set import ParserSet
from millstream_server.logs.masking.records import RecordMask, record_mask
from millstream_server.logs.masking.rule import MaskRule

# A hint such as ``a[^z]*`` may run through all later items, so one search covers only this many.
_SEARCHED_ITEMS_MAX = 64


class RecordColumns(NamedTuple):
    """The parts of some records that may have secrets, with the types of sealed files."""

    keys: pa.Array
    values: pa.Array
    headers: pa.Array


def mask_columns(
    rule: MaskRule, columns: RecordColumns, is_selected: Mask, parsers: ParserSet, *, may_grow: bool
) -> tuple[RecordColumns, Mask]:
    """Mask the selected rows. Return all rows, and those that have changed. Unless ``may_grow``,
    no key, value or header becomes longer."""
    is_changed = np.zeros(len(is_selected), bool)
    if not is_selected.any():
        return columns, is_changed
    mask = record_mask(rule, parsers)
    sets = HeaderSets.from_arrow(columns.headers) if mask.needs_headers else None
    values = listed(columns.values, b"")
    new_values = _changed_items(
        values,
        is_selected & _candidates(values, mask.value_hints),
        lambda row, value: mask.masked_value(
            value, sets.at(row) if sets else (), may_grow=may_grow
        ),
    )
    new_keys: dict[int, bytes] = {}
    if columns.keys.null_count < len(columns.keys):
        new_keys = _changed_items(
            listed(columns.keys, b""),
            is_selected & key_candidates(mask, columns.keys),
            lambda _, key: mask.masked_key(key, may_grow=may_grow),
        )
    headers, header_rows = _masked_headers(mask, columns.headers, is_selected, may_grow=may_grow)
    is_changed[[*new_values, *new_keys, *header_rows]] = True
    keys = _with_items(columns.keys, new_keys)
    return RecordColumns(keys, _with_items(columns.values, new_values), headers), is_changed


def value_candidates(mask: RecordMask, values: pa.Array) -> Mask:
    """Return the values that a mask may change."""
    return _candidates(listed(values, b""), mask.value_hints)


def key_candidates(mask: RecordMask, keys: pa.Array) -> Mask:
    """Return the keys that a mask may change."""
    return mask.masks_whole_key | _candidates(listed(keys, b""), mask.finder.hints)


def with_masked_headers(mask: RecordMask, column: pa.Array) -> Mask:
    """Return the rows whose headers a mask changes."""
    is_changed = np.zeros(len(column), bool)
    is_changed[_masked_headers(mask, column, ~is_changed, may_grow=True)[1]] = True
    return is_changed


def _candidates(items: Sequence[bytes], hints: Iterable[Any]) -> Mask:
    """Return the items in which a match of any hint starts."""
    # Without a line feed between them, a hint would see no boundary between two items.
    data = b"\n".join(items)
    sizes = np.fromiter(map(len, items), np.int64, len(items))
    starts = [0, *(sizes + 1).cumsum().tolist()]
    found_items = []
    for hint in hints:
        item = 0
        while item < len(items):
            end = min(item + _SEARCHED_ITEMS_MAX, len(items))
            found = hint.search(data, starts[item], starts[end] - 1)
            if found is None:
                item = end
            else:
                item = bisect_right(starts, found.start())
                found_items.append(item - 1)
    is_candidate = np.zeros(len(items), bool)
    is_candidate[found_items] = True
    return is_candidate


def _changed_items(
    items: Sequence[bytes], is_candidate: Mask, masked: Callable[[int, bytes], bytes]
) -> dict[int, bytes]:
    """Return the new bytes of the candidates that change, by their ascending indexes."""
    return {
        index: new_item
        for index in np.flatnonzero(is_candidate).tolist()
        if (new_item := masked(index, items[index])) != items[index]
    }


def _with_items(array: pa.Array, changed: Mapping[int, bytes]) -> pa.Array:
    return buffers.string_array(_strings_with(array, changed)) if changed else array


def _strings_with(array: pa.Array, changed: Mapping[int, bytes]) -> Strings:
    """Return the items of an array, with other bytes at some ascending indexes."""
    bounds, data, is_null = strings_of(array)
    positions = bounds.tolist()
    pieces: list[bytes | memoryview] = []
    position = positions[0]
    for index, item in changed.items():
        pieces += (data[position : positions[index]], item)
        position = positions[index + 1]
    pieces.append(data[position : positions[-1]])
    sizes = np.diff(bounds)
    sizes[list(changed)] = list(map(len, changed.values()))
    return Strings(np.append(0, sizes.cumsum()), memoryview(b"".join(pieces)), is_null)


def _masked_headers(
    mask: RecordMask, column: pa.Array, is_selected: Mask, *, may_grow: bool
) -> tuple[pa.Array, list[int]]:
    """Return the masked column, and the rows that have changed."""
    bounds = buffers.headers_of(column).bounds
    if bounds[0] == bounds[-1]:
        return column, []
    items = column.values.slice(bounds[0], bounds[-1] - bounds[0])
    bounds = bounds - bounds[0]
    names = items.field(0).dictionary_encode(null_encoding="encode")
    values = items.field(1).dictionary_encode(null_encoding="encode")
    distinct_names = listed(names.dictionary, b"")
    distinct_values = listed(values.dictionary, b"")
    is_named = np.array([mask.header_name_match(name) is not None for name in distinct_names])
    name_codes = buffers.numbers_of(names.indices)
    value_codes = buffers.numbers_of(values.indices)
    is_candidate = (is_named | _candidates(distinct_names, mask.finder.hints))[name_codes]
    is_candidate |= _candidates(distinct_values, mask.finder.hints)[value_codes]
    if not is_candidate.any():
        return column, []
    rows = np.repeat(np.arange(len(column)), np.diff(bounds))
    masked_header = cache(partial(mask.masked_header, may_grow=may_grow))
    indexes = np.flatnonzero(is_candidate & is_selected[rows])
    new_names = {}
    new_values = {}
    for index, name_code, value_code in np.column_stack(
        [indexes, name_codes[indexes], value_codes[indexes]]
    ).tolist():
        name, value = masked_header(distinct_names[name_code], distinct_values[value_code])
        if name != distinct_names[name_code]:
            new_names[index] = name
        if value != distinct_values[value_code]:
            new_values[index] = value
    if not new_names and not new_values:
        return column, []
    headers = buffers.Headers(
        bounds, _strings_with(items.field(0), new_names), _strings_with(items.field(1), new_values)
    )
    return buffers.header_array(headers, column.type), rows[[*new_names, *new_values]].tolist()
