"""Lists the texts in which the parser looks for a text format. No I/O.

For ``shop-1 | 12:00:00 ERROR no stock``, these are the whole line, the line within the wrapper, and
the message ``no stock``.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import (
    Objects,
    are_texts,
    booleans_of,
    identical_to,
    objects_of,
)
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import visible_texts
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup
from millstream_server.logs.fields.bulk.members.flat import MISSING, ListedMembers
from millstream_server.logs.fields.parsing.layers import TIMED_TEXT


class ExaminedTexts(NamedTuple):
    """Some texts, of which none is empty."""

    #: The row of each text.
    rows: Integers
    texts: Objects


def examined_texts(layers: LayerChains) -> ExaminedTexts:
    """Return all examined texts of the lines that are not unsure, and a few others."""
    row_count = len(layers.texts)
    parts = [ExaminedTexts(np.arange(row_count), layers.texts)]
    for depth, groups in enumerate(layers.depths):
        texts: Objects = np.full(row_count, "", object)
        has_inner = np.zeros(row_count, bool)
        for group in groups:
            texts[group.rows] = group.inner
            has_inner[group.rows] = booleans_of(group.inner)
        rows = np.flatnonzero(has_inner)
        texts[rows], _ = visible_texts(texts[rows])
        parts.append(ExaminedTexts(rows, texts[rows]))
        is_undivided = has_inner.copy()
        for inner_groups in layers.depths[depth + 1 : depth + 2]:
            for group in inner_groups:
                # Only the layer of a timed text lists its members. Other formats end the search.
                is_listed = isinstance(group.members, ListedMembers)
                is_undivided[group.rows] = is_listed & (group.inner == texts[group.rows])
        parts += _timed_texts(groups, texts, is_undivided)
    all_texts = np.concatenate([part.texts for part in parts])
    all_rows = np.concatenate([part.rows for part in parts])
    is_text = booleans_of(all_texts)
    return ExaminedTexts(all_rows[is_text], all_texts[is_text])


def _timed_texts(
    groups: Sequence[LayerGroup], texts: Objects, is_undivided: Booleans
) -> Iterator[ExaminedTexts]:
    """If a wrapped text has no format, the parser tries it again after the wrapper's time."""
    for group in groups:
        if group.format.is_wrapper and is_undivided[group.rows].any():
            times = group.values("time")
            is_timed = is_undivided[group.rows] & are_texts(times)
            if group.ranks is not None:
                is_timed &= identical_to(group.ranks, MISSING)
            rows = group.rows[is_timed]
            timed = map(TIMED_TEXT.format, times[is_timed], texts[rows])
            yield ExaminedTexts(rows, objects_of(timed, len(rows)))
