"""Runs ``| pattern`` and ``| regexp`` on many lines, for the labels that a query reads."""

from collections.abc import Collection
from itertools import repeat

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.buffers import Numbers, Strings, kernels
from millstream_server.logs.columns.lists import Objects, objects_of
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.search.logql.regexes import regex_for
from millstream_server.search.logql.syntax.line_patterns import LinePattern


def pattern_labels(
    pattern: LinePattern, lines: TextColumn, names: Collection[str]
) -> dict[str, Objects]:
    """Return the values of some captures. Each line has a position that advances from literal to
    literal, so no text is copied, and the text after the last wanted capture is not read."""
    data = lines.data.data
    ends = lines.bounds[1:].astype(np.int64)
    has_prefix = buffers.flags_of(kernels().starts_with(lines.array, pattern.prefix))
    starts = np.where(has_prefix, lines.bounds[:-1] + len(pattern.prefix.encode()), ends)
    labels: dict[str, Objects] = {}
    for name, literal in pattern.captures:
        if len(labels) == len(names):
            break
        stops = _first_occurrences(data, starts, ends, literal) if literal else ends
        if name in names:
            labels[name] = _decoded(*buffers.slice_codes(data, starts, stops))
        starts = np.minimum(stops + len(literal.encode()), ends)
    return labels


def regexp_labels(
    expression: str, lines: TextColumn, names: Collection[str]
) -> dict[str, Objects] | None:
    """Return the values of some groups, or None if the expression can only run line by line."""
    narrowed = regex_for(expression).capturing_only(names)
    if narrowed is None:
        return None
    try:
        matches = kernels().extract_regex(lines.array, narrowed)
    except pa.ArrowInvalid:  # Arrow has its own version of RE2.
        return None
    if matches.type.num_fields != len(names):  # Several groups have the same name.
        return None
    labels = {}
    for name in names:
        bounds, data, _ = buffers.strings_of(matches.field(name))
        labels[name] = _decoded(*buffers.slice_codes(data, bounds[:-1], bounds[1:]))
    return labels


def _first_occurrences(data: memoryview, starts: Numbers, ends: Numbers, literal: str) -> Numbers:
    """Return the position of a literal in each slice of some data, or else the slice's end."""
    # The gaps between the slices become null items, which the kernel skips.
    bounds = np.column_stack([starts, ends]).ravel()
    is_gap = np.arange(len(bounds) - 1) % 2 == 1
    slices = buffers.string_array(Strings(bounds, data, is_gap))
    distances = buffers.numbers_of(kernels().find_substring(slices, literal))[::2]
    return np.where(distances < 0, ends, starts + distances)


def _decoded(codes: Numbers, distinct: pa.Array) -> Objects:
    texts = map(bytes.decode, buffers.listed(distinct, b""), repeat("utf-8"), repeat("replace"))
    return objects_of(texts, len(distinct))[codes]
