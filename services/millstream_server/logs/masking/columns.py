"""Masks columns of records.

RE2 searches the buffer of a whole column for the *hints* of a mask, which every secret matches.
Python then reads only the *candidates*, which are the items with a hint. Headers repeat, so each
distinct one is read once.
"""

from collections.abc import Mapping
from functools import cache, partial
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.buffers import Strings, strings_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.formats.headers import Headers
from millstream_server.logs.masking.binary import (
    KEY_SCHEMA_NAME,
    VALUE_SCHEMA_NAME,
    is_binary_header,
    is_binary_key,
    is_binary_value,
)
from millstream_server.logs.masking.candidates import EncodedHeaders, JoinedItems, form_of
from millstream_server.logs.masking.records import RecordMask, record_mask
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.parsers.matching.parser_set import ParserSet


class RecordColumns(NamedTuple):
    """The parts of some records that may have secrets, with the types of sealed files."""

    keys: pa.Array
    values: pa.Array
    headers: pa.Array


class MaskedRows(NamedTuple):
    """The rows in which a mask has found secrets. A row may be in both sets."""

    is_changed: Booleans
    #: The rows with a secret in a binary part, which stays as it is.
    is_binary: Booleans


def mask_columns(
    rule: MaskRule,
    columns: RecordColumns,
    is_selected: Booleans,
    parsers: ParserSet,
    *,
    may_grow: bool,
    is_log_topic: bool,
) -> tuple[RecordColumns, MaskedRows]:
    """Mask the selected rows, and return all rows. Unless ``may_grow``, no key, value or header
    becomes longer. Only a part with a secret is tested for being binary, so the others cost
    nothing."""
    found = MaskedRows(np.zeros(len(is_selected), bool), np.zeros(len(is_selected), bool))
    if not is_selected.any():
        return columns, found
    mask = record_mask(rule, parsers)
    new_values = _masked_values(mask, columns, is_selected, may_grow=may_grow)
    new_keys = {}
    if columns.keys.null_count < len(columns.keys):
        keys = form_of(columns.keys, JoinedItems).items
        for row in np.flatnonzero(is_selected & key_candidates(mask, columns.keys)).tolist():
            if (key := mask.masked_key(keys[row], may_grow=may_grow)) != keys[row]:
                new_keys[row] = key
    schema_names = _schema_names(columns.headers) if new_keys or new_values else {}
    for array, changed, is_binary in (
        (columns.keys, new_keys, is_binary_key),
        (columns.values, new_values, is_binary_value),
    ):
        items = form_of(array, JoinedItems).items if changed else []
        for row in list(changed):
            if is_binary(items[row], schema_names.get(row, ()), is_log_topic=is_log_topic):
                found.is_binary[row] = True
                del changed[row]
    headers, header_rows, binary_rows = _masked_headers(
        mask, columns.headers, is_selected, may_grow=may_grow, is_log_topic=is_log_topic
    )
    found.is_changed[[*new_values, *new_keys, *header_rows]] = True
    found.is_binary[binary_rows] = True
    values = _with_items(columns.values, new_values)
    return RecordColumns(_with_items(columns.keys, new_keys), values, headers), found


def value_candidates(mask: RecordMask, values: pa.Array) -> Booleans:
    """Return the values that a mask may change."""
    return form_of(values, JoinedItems).candidates(mask.value_hints)


def key_candidates(mask: RecordMask, keys: pa.Array) -> Booleans:
    """Return the keys that a mask may change."""
    return mask.masks_whole_key | form_of(keys, JoinedItems).candidates(mask.finder.hints)


def with_masked_headers(mask: RecordMask, column: pa.Array) -> Booleans:
    """Return the rows in whose headers a mask finds a secret."""
    is_found = np.zeros(len(column), bool)
    _, changed, binary = _masked_headers(mask, column, ~is_found, may_grow=True, is_log_topic=True)
    is_found[changed + binary] = True
    return is_found


def _schema_names(column: pa.Array) -> dict[int, set[bytes]]:
    """Return the names of the headers that name a schema, by the rows that have any."""
    headers = form_of(column, EncodedHeaders)
    by_row: dict[int, set[bytes]] = {}
    for code, name in enumerate(headers.names.items):
        if name in (KEY_SCHEMA_NAME, VALUE_SCHEMA_NAME):
            indexes = np.flatnonzero(headers.name_codes == code)
            for row in (np.searchsorted(headers.bounds, indexes, "right") - 1).tolist():
                by_row.setdefault(row, set()).add(name)
    return by_row


def _masked_values(
    mask: RecordMask, columns: RecordColumns, is_selected: Booleans, *, may_grow: bool
) -> dict[int, bytes]:
    """Return the values that change, by their ascending rows."""
    rows = np.flatnonzero(is_selected & value_candidates(mask, columns.values)).tolist()
    items = form_of(columns.values, JoinedItems).items
    values = [items[row] for row in rows]
    headers: list[Headers] = [()] * len(rows)
    if rows and mask.needs_headers:
        headers = list(map(HeaderSets.from_arrow(columns.headers).at, rows))
    masked = mask.masked_values(values, headers, may_grow=may_grow)
    return {row: new for row, old, new in zip(rows, values, masked, strict=True) if new != old}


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
    mask: RecordMask, column: pa.Array, is_selected: Booleans, *, may_grow: bool, is_log_topic: bool
) -> tuple[pa.Array, list[int], list[int]]:
    """Return the masked column, the changed rows, and those with a secret in a binary header."""
    headers = form_of(column, EncodedHeaders)
    names = headers.names.items
    values = headers.values.items
    is_named = np.array([mask.header_name_match(name) is not None for name in names], bool)
    is_candidate = (is_named | headers.names.candidates(mask.finder.hints))[headers.name_codes]
    is_candidate |= headers.values.candidates(mask.finder.hints)[headers.value_codes]
    if not is_candidate.any():
        return column, [], []
    rows = np.repeat(np.arange(len(column)), np.diff(headers.bounds))
    indexes = np.flatnonzero(is_candidate & is_selected[rows])
    codes = np.column_stack([indexes, headers.name_codes[indexes], headers.value_codes[indexes]])
    masked_header = cache(partial(mask.masked_header, may_grow=may_grow))
    new_names = {}
    new_values = {}
    binary = []
    for index, name_code, value_code in codes.tolist():
        name, value = masked_header(names[name_code], values[value_code])
        if name != names[name_code]:
            new_names[index] = name
        if value == values[value_code]:
            continue
        if is_binary_header(names[name_code], values[value_code], is_log_topic=is_log_topic):
            binary.append(index)
        else:
            new_values[index] = value
    binary_rows = rows[binary].tolist()
    if not new_names and not new_values:
        return column, [], binary_rows
    masked = buffers.Headers(
        headers.bounds,
        _strings_with(headers.pairs.field(0), new_names),
        _strings_with(headers.pairs.field(1), new_values),
    )
    changed_rows = rows[[*new_names, *new_values]].tolist()
    return buffers.header_array(masked, column.type), changed_rows, binary_rows
