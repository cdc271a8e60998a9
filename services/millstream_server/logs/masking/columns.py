"""Masks columns of records.

RE2 searches the buffer of a whole column for the *hints* of a mask, which every secret matches.
Python then reads only the *candidates*, which are the items with a hint. Headers repeat, so each
distinct one is read once.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping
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
    values = columns.values
    if mask.format_fields.hint is not None:
        # This comes first, because a line may lose its format with its other secrets.
        sets = HeaderSets.from_arrow(columns.headers) if parsers else HeaderSets.none(len(values))
        new_values = _changed_items(
            values,
            is_selected & candidates(values, [mask.format_fields.hint]),
            lambda row, value: mask.without_format_fields(value, sets.at(row), may_grow=may_grow),
        )
        values = _with_items(values, new_values)
        is_changed[list(new_values)] = True
    new_values = _changed_items(
        values,
        is_selected & candidates(values, mask.finder.hints),
        lambda _, value: mask.masked_text(value, may_grow=may_grow),
    )
    new_keys = _changed_items(
        columns.keys,
        is_selected & (mask.masks_whole_key | candidates(columns.keys, mask.finder.hints)),
        lambda _, key: mask.masked_key(key, may_grow=may_grow),
    )
    is_changed[[*new_values, *new_keys]] = True
    headers, header_rows = _masked_headers(mask, columns.headers, is_selected, may_grow=may_grow)
    is_changed[header_rows] = True
    keys = _with_items(columns.keys, new_keys)
    return RecordColumns(keys, _with_items(values, new_values), headers), is_changed


def candidates(array: pa.Array, hints: Iterable[Any]) -> Mask:
    """Return the items of a binary array in which a match of any hint starts."""
    strings = strings_of(array)
    is_candidate = np.zeros(len(array), bool)
    first = int(strings.bounds[0])
    data = strings.data[first : strings.bounds[-1]].tobytes()
    if not data:
        return is_candidate
    # Without a line feed after each item, a hint would see no boundary between two of them.
    bounds = strings.bounds - first
    data = np.insert(np.frombuffer(data, np.uint8), bounds[1:], ord("\n")).tobytes()
    starts = (bounds + np.arange(len(bounds))).tolist()
    found_items = []
    for hint in hints:
        item = 0
        while item < len(array):
            end = min(item + _SEARCHED_ITEMS_MAX, len(array))
            found = hint.search(data, starts[item], starts[end] - 1)
            if found is None:
                item = end
            else:
                item = bisect_right(starts, found.start())
                found_items.append(item - 1)
    is_candidate[found_items] = True
    return is_candidate


def _changed_items(
    array: pa.Array, is_candidate: Mask, masked: Callable[[int, bytes], bytes]
) -> dict[int, bytes]:
    """Return the new bytes of the candidates that change, by their ascending indexes."""
    bounds, data, _ = strings_of(array)
    indexes = np.flatnonzero(is_candidate & (np.diff(bounds) > 0))
    changed = {}
    for index, start, end in np.column_stack(
        [indexes, bounds[indexes], bounds[indexes + 1]]
    ).tolist():
        item = data[start:end].tobytes()
        if (new_item := masked(index, item)) != item:
            changed[index] = new_item
    return changed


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
    is_named = np.array([mask.header_name_match(name) is not None for name in distinct_names])
    name_codes = buffers.numbers_of(names.indices)
    value_codes = buffers.numbers_of(values.indices)
    is_candidate = (is_named | candidates(names.dictionary, mask.finder.hints))[name_codes]
    is_candidate |= candidates(values.dictionary, mask.finder.hints)[value_codes]
    if not is_candidate.any():
        return column, []
    rows = np.repeat(np.arange(len(column)), np.diff(bounds))
    distinct_values = listed(values.dictionary, b"")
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
