"""Lists the headers of many records. Each distinct set of headers is decoded once."""

from collections.abc import Iterator
from itertools import repeat

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import headers_of, listed, numbers_of, taken
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.lists import mask_of
from millstream_server.logs.columns.table import Integers, group_rows
from millstream_server.logs.fields.bulk.members.entries import numbered
from millstream_server.logs.formats.headers import STREAM_HEADER
from millstream_server.search.results.fields.tallying.members import (
    HEADERS,
    MixedMembers,
    Part,
    as_objects,
)
from millstream_server.search.results.fields.tallying.names import RESERVED_NAMES

_PREFIX = "headers."
#: The headers under names such as ``headers.host``, which a query also accepts.
PREFIXED_HEADERS = Part("headers", duplicates=("headers",))


def header_members(headers: HeaderSets) -> Iterator[MixedMembers]:
    """Yield the headers that have a value, except the reserved one."""
    set_codes, examples = group_rows(len(headers.codes), [headers.codes])
    sets = taken(headers.distinct.array, headers.codes[examples])
    bounds, _, values = headers_of(sets)
    if bounds[0] == bounds[-1]:
        return
    name_codes, names = _decoded(sets.values.field(0))
    value_codes, texts = _decoded(sets.values.field(1))
    is_listed = np.ones(len(name_codes), bool) if values.is_null is None else ~values.is_null
    last = bounds[1:][np.diff(bounds) > 0] - 1
    is_listed[last] &= ~mask_of(map(STREAM_HEADER.__eq__, names))[name_codes[last]]

    # Each row gets the items of its set.
    sizes = np.diff(bounds)[set_codes]
    rows = np.arange(len(set_codes)).repeat(sizes)
    items = np.arange(len(rows)) + (bounds[set_codes] - (np.cumsum(sizes) - sizes))[rows]
    needs_prefix = mask_of(map(str.startswith, names, repeat(_PREFIX)))
    needs_prefix |= mask_of(map(RESERVED_NAMES.__contains__, names))
    prefixed = list(map(_PREFIX.__add__, names))
    for part, shown_names, is_own in (
        (HEADERS, np.where(needs_prefix, as_objects(prefixed), as_objects(names)), is_listed),
        (PREFIXED_HEADERS, as_objects(prefixed), is_listed & ~needs_prefix[name_codes]),
    ):
        own = np.flatnonzero(is_own[items])
        yield MixedMembers(
            part,
            rows[own],
            name_codes[items[own]],
            shown_names.tolist(),
            as_objects(texts),
            value_codes=value_codes[items[own]],
        )


def _decoded(array: pa.Array) -> tuple[Integers, list[str]]:
    """Return the index of each item's text, and the distinct texts."""
    encoded = array.dictionary_encode(null_encoding="encode")
    distinct = listed(encoded.dictionary, b"")
    decoded = map(bytes.decode, distinct, repeat("utf-8"), repeat("replace"))
    codes, texts = numbered(decoded, len(distinct))
    return codes[numbers_of(encoded.indices)], texts
