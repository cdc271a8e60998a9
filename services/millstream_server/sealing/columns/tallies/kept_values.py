"""Chooses the values of a field that a tally block names. No I/O."""

from itertools import compress, pairwise
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import lengths_of, numbered
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.own_values.value_groups import group_texts

#: A list with up to this many values for each field can do without the omitted values.
TOP_MAX = 10
# A field within these limits keeps all its values, unless they are IDs.
_VALUES_MAX = 1000
_LENGTH_MAX = 32_768
# More values than this are IDs if they have fewer lines on average.
_FEW_VALUES = 256
_LINES_PER_ID_MAX = 3
# Fewer values are IDs only if they are long and hardly repeat. A tiny row group keeps even those,
# so that the list of a small log is exact.
_ID_LENGTH_MIN = 8
_LINES_PER_RARE_ID_MAX = 1.05
_TINY_GROUP_ROWS = 1024
# A value is also kept if it has this share of the field's values in one service.
_SHARE_MIN = 0.01
_LINES_MIN = 8


class KeptValues(NamedTuple):
    """The choice for a field that omits some values."""

    #: For each distinct text. All spellings of a value are kept or omitted together.
    is_kept: Booleans
    omitted_lines_max: int
    omitted_values: int


def kept_values(
    texts: list[str], codes: Integers, services: Integers, row_count: int
) -> KeptValues | None:
    """Return None if all texts are kept. Each occurrence has a code, which is an index in the
    distinct ``texts``, and the number of its service."""
    if _keeps_all(texts, len(codes), row_count):
        return None
    groups: Integers = np.arange(len(texts))
    keys = group_texts(texts)
    if keys != texts and len(set(keys)) < len(keys):
        groups, _ = numbered(keys, len(keys))
    codes = groups.take(codes)
    counts = np.bincount(codes)
    # NumPy sorts short integers in linear time.
    order = (counts.max() - counts).astype(np.min_scalar_type(counts.max())).argsort(kind="stable")
    is_kept = counts > counts[order[: TOP_MAX + 1][-1]]
    # Most time ranges include the last rows, so these supply the examples.
    tied = np.flatnonzero(counts == counts[order[: TOP_MAX + 1][-1]])
    is_kept[tied[::-1][: max(0, TOP_MAX - is_kept.sum())]] = True
    if len(codes) > _FEW_VALUES:
        is_kept[_frequent_in_a_service(codes, services, len(counts))] = True
    kept = is_kept.take(groups)
    lengths = np.bincount(groups[kept], lengths_of([*compress(texts, kept.tobytes())]), len(counts))
    is_kept[order[lengths[order].cumsum() > _LENGTH_MAX]] = False
    omitted = counts[~is_kept]
    return KeptValues(is_kept.take(groups), int(omitted.max(initial=0)), len(omitted))


def _frequent_in_a_service(codes: Integers, services: Integers, value_count: int) -> Integers:
    """Return the most frequent value of each service, and those that have a large share of one."""
    pairs, counts = np.unique(services.astype(np.intp) * value_count + codes, return_counts=True)
    sizes = np.bincount(services)
    bounds = pairs.searchsorted(np.arange(len(sizes) + 1) * value_count)
    is_frequent = counts >= np.maximum(_LINES_MIN, _SHARE_MIN * sizes).repeat(np.diff(bounds))
    for start, end in pairwise(bounds.tolist()):
        if start < end:
            is_frequent[start + counts[start:end].argmax()] = True
    frequent: Integers = pairs[is_frequent] % value_count
    return frequent


def _keeps_all(texts: list[str], line_count: int, row_count: int) -> bool:
    if len(texts) > _VALUES_MAX or (length := sum(map(len, texts))) > _LENGTH_MAX:
        return False
    if len(texts) > _FEW_VALUES:
        return line_count >= _LINES_PER_ID_MAX * len(texts)
    return (
        len(texts) <= TOP_MAX
        or row_count <= _TINY_GROUP_ROWS
        or length < _ID_LENGTH_MIN * len(texts)
        or line_count >= _LINES_PER_RARE_ID_MAX * len(texts)
    )
