"""Masks columns of records.

RE2 searches the buffer of a whole column for the *hints* of a mask, which every secret matches.
Python then reads only the *candidates*, which are the items with a hint. Headers repeat, so each
distinct one is read once.
"""

from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.buffers import Strings, strings_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.formats.headers import Headers
from millstream_server.logs.masking.binary import KEY_SCHEMA_NAME, VALUE_SCHEMA_NAME, header_part
from millstream_server.logs.masking.candidates import EncodedHeaders, JoinedItems, form_of
from millstream_server.logs.masking.records import RecordMask, StoredPart, record_mask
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
    #: The rows with a secret that remains in a binary part, and the first such part.
    binary_parts: dict[int, str]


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
    becomes longer. Only a part with a hint is tested for being binary."""
    found = MaskedRows(np.zeros(len(is_selected), bool), {})
    if not is_selected.any():
        return columns, found
    mask = record_mask(rule, parsers)
    new_values = _masked_values(mask, columns, is_selected, may_grow=may_grow)
    new_keys = {}
    if columns.keys.null_count < len(columns.keys):
        keys = form_of(columns.keys, JoinedItems).items
        for row in np.flatnonzero(is_selected & _key_candidates(mask, columns.keys)).tolist():
            if (key := mask.masked_key(keys[row], may_grow=may_grow)) != keys[row]:
                new_keys[row] = key
    names = _schema_names(columns.headers)
    headers_at = cache(lambda: HeaderSets.from_arrow(columns.headers).at)

    def stored_value(row: int, sent: bytes, masked: bytes) -> StoredPart:
        own = headers_at()(row) if mask.needs_headers else ()
        return mask.stored_value(sent, masked, names.get(row, ()), own, is_log_topic=is_log_topic)

    def stored_key(row: int, sent: bytes, masked: bytes) -> StoredPart:
        return mask.stored_key(sent, masked, names.get(row, ()), is_log_topic=is_log_topic)

    for part, array, changed, stored in (
        ("value", columns.values, new_values, stored_value),
        ("key", columns.keys, new_keys, stored_key),
    ):
        if array.null_count < len(array):
            joined = form_of(array, JoinedItems)
            for row in _correct_binary(mask, joined, is_selected, changed, stored, bool(names)):
                found.binary_parts.setdefault(row, part)
    headers, header_rows, binary_headers = _masked_headers(
        mask, columns.headers, is_selected, may_grow=may_grow, is_log_topic=is_log_topic
    )
    found.is_changed[[*new_values, *new_keys, *header_rows]] = True
    for row, part in binary_headers:
        found.binary_parts.setdefault(row, part)
    values = _with_items(columns.values, new_values)
    return RecordColumns(_with_items(columns.keys, new_keys), values, headers), found


def _correct_binary(
    mask: RecordMask,
    joined: JoinedItems,
    is_selected: Booleans,
    changed: dict[int, bytes],
    stored: Callable[[int, bytes, bytes], StoredPart],
    has_schemas: bool,
) -> list[int]:
    """Correct ``changed`` for the binary items, which it has masked as text. Return the rows in
    which a secret remains."""
    if not (has_schemas or joined.has_binary):
        return []
    may_hide = _binary_candidates(mask, joined, has_schemas)
    rows = []
    for row in {*changed, *np.flatnonzero(is_selected & may_hide).tolist()}:
        sent = joined.items[row]
        data, has_secret = stored(row, sent, changed.pop(row, sent))
        if data != sent:
            changed[row] = data
        if has_secret:
            rows.append(row)
    return rows


def _value_candidates(mask: RecordMask, values: pa.Array) -> Booleans:
    """Return the values that a mask may change."""
    return form_of(values, JoinedItems).candidates(mask.value_hints)


def _key_candidates(mask: RecordMask, keys: pa.Array) -> Booleans:
    """Return the keys that a mask may change."""
    return mask.masks_whole_key | form_of(keys, JoinedItems).candidates(mask.finder.hints)


def possible_matches(
    mask: RecordMask, keys: pa.Array, values: pa.Array, header_sets: pa.Array, sets: buffers.Numbers
) -> Booleans:
    """Return the rows in which ``RecordMask.secrets_in`` may find anything. The headers of row
    ``i`` are ``header_sets[sets[i]]``."""
    in_headers = np.zeros(len(header_sets), bool)
    _, changed, binary = _masked_headers(
        mask, header_sets, ~in_headers, may_grow=True, is_log_topic=False
    )
    in_headers[changed + [row for row, _ in binary]] = True
    is_possible = _value_candidates(mask, values) | _key_candidates(mask, keys) | in_headers[sets]
    has_schemas = bool(_schema_names(header_sets))
    for array in (keys, values):
        joined = form_of(array, JoinedItems)
        is_possible |= _binary_candidates(mask, joined, has_schemas)
    return is_possible


def stored_candidates(mask: RecordMask, parts: pa.Array) -> Booleans:
    """Return the keys or values with a schema whose stored bytes may have a secret."""
    return form_of(parts, JoinedItems).candidates([*mask.value_hints, *mask.binary.hints])


def _binary_candidates(mask: RecordMask, items: JoinedItems, has_schemas: bool) -> Booleans:
    """Return the items that may hide a secret if they are binary. Text needs no second search."""
    if has_schemas or items.has_binary:
        return items.candidates(mask.binary.hints)
    return np.zeros(len(items.items), bool)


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
    rows = np.flatnonzero(is_selected & _value_candidates(mask, columns.values)).tolist()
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
    """Return the items of an array, with other bytes at some indexes."""
    bounds, data, is_null = strings_of(array)
    positions = bounds.tolist()
    pieces: list[bytes | memoryview] = []
    position = positions[0]
    for index, item in sorted(changed.items()):
        pieces += (data[position : positions[index]], item)
        position = positions[index + 1]
    pieces.append(data[position : positions[-1]])
    sizes = np.diff(bounds)
    sizes[list(changed)] = list(map(len, changed.values()))
    return Strings(np.append(0, sizes.cumsum()), memoryview(b"".join(pieces)), is_null)


def _masked_headers(
    mask: RecordMask, column: pa.Array, is_selected: Booleans, *, may_grow: bool, is_log_topic: bool
) -> tuple[pa.Array, list[int], list[tuple[int, str]]]:
    """Return the masked column, the changed rows, and the row and part of each binary header with
    a secret."""
    headers = form_of(column, EncodedHeaders)
    names = headers.names.items
    values = headers.values.items
    is_named = np.array([mask.header_name_match(name) is not None for name in names], bool)
    is_candidate = (is_named | headers.names.candidates(mask.finder.hints))[headers.name_codes]
    is_candidate |= headers.values.candidates(mask.finder.hints)[headers.value_codes]
    may_hide = _binary_candidates(mask, headers.values, has_schemas=False)
    is_candidate |= may_hide[headers.value_codes]
    if not is_candidate.any():
        return column, [], []
    rows = np.repeat(np.arange(len(column)), np.diff(headers.bounds))
    indexes = np.flatnonzero(is_candidate & is_selected[rows])
    codes = np.column_stack([indexes, headers.name_codes[indexes], headers.value_codes[indexes]])
    masked_header = cache(partial(mask.masked_header, may_grow=may_grow))
    stored_header = cache(partial(mask.stored_header, is_log_topic=is_log_topic))
    new_names = {}
    new_values = {}
    binary = []
    for index, name_code, value_code in codes.tolist():
        name, value = masked_header(names[name_code], values[value_code])
        if name != names[name_code]:
            new_names[index] = name
        sent = values[value_code]
        value, has_secret = stored_header(names[name_code], sent, value)
        if has_secret:
            binary.append((int(rows[index]), header_part(name)))
        if value != sent:
            new_values[index] = value
    if not new_names and not new_values:
        return column, [], binary
    masked = buffers.Headers(
        headers.bounds,
        _strings_with(headers.pairs.field(0), new_names),
        _strings_with(headers.pairs.field(1), new_values),
    )
    changed_rows = rows[[*new_names, *new_values]].tolist()
    return buffers.header_array(masked, column.type), changed_rows, binary
