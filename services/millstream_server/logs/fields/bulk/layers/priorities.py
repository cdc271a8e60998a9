"""Applies the rules for the priority of a syslog message to many lines."""

from collections.abc import Iterator, Sequence
from itertools import repeat

import numpy as np

from millstream_server.logs.columns.lists import booleans_of
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup
from millstream_server.logs.fields.parsing.priorities import (
    BRACKETED_STARTS,
    FIRST_WORD_FORMAT,
    OVERRULING_RANKS,
    overrules_word,
)


def without_overruled_words(outer: Sequence[LayerGroup], group: LayerGroup) -> LayerGroup:
    """Omit the layers whose level is a first word that the priority around it overrules."""
    for senders in _overruling(outer) if group.format.name == FIRST_WORD_FORMAT else ():
        assert senders.ranks is not None
        _, in_senders, in_group = np.intersect1d(senders.rows, group.rows, return_indices=True)
        verdicts = map(
            overrules_word,
            senders.ranks[in_senders],
            senders.values("facility")[in_senders],
            group.values("level")[in_group],
            map(str.startswith, senders.inner[in_senders], repeat(BRACKETED_STARTS)),
        )
        is_kept = np.ones(len(group.rows), bool)
        is_kept[in_group] = ~booleans_of(verdicts)
        group = group.only(is_kept)
    return group


def _overruling(groups: Sequence[LayerGroup]) -> Iterator[LayerGroup]:
    for group in groups:
        if group.format.names_sender and group.ranks is not None:
            yield group.only(booleans_of(map(OVERRULING_RANKS.__contains__, group.ranks.tolist())))
