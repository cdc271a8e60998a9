"""Finds ``source_layers`` and ``own_texts`` for many lines.

Conditions need the wrappers of all lines. The message of a JSON object is examined only if a
condition has selected its line, so a parser adds little work for the lines of other programs.
"""

from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import Objects, identical_to
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.groups import (
    LayerGroup,
    rows_in,
    selected_layers,
)
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.parsing.layers import JSON, LAYERS_MAX
from millstream_server.logs.formats.rows import TextFormat
from millstream_server.logs.parsers.matching.own_texts import STREAM_FIELD, is_enclosing


class OwnTexts(NamedTuple):
    """The texts at one depth. Each array has an element for each line."""

    depth: int
    texts: Objects
    #: The lines in which parsers are tried on this text.
    is_tried: Booleans
    #: The rows in which the layer around the text is a JSON object other than a wrapper.
    object_rows: Integers


class EnclosingLayers:
    """The wrappers and JSON objects of some lines, before any parser has been applied."""

    def __init__(self, chains: LayerChains) -> None:
        self._chains = chains
        #: The groups of ``source_layers`` at each depth.
        self.sources = [[group for group in chains.outermost if is_enclosing(group.format)]]
        self._texts = [chains.texts]
        while len(self.sources) < LAYERS_MAX:
            wrappers = [group for group in self.sources[-1] if group.format.is_wrapper]
            if not wrappers:
                break
            groups, texts = chains.enclosing_within(wrappers, self._texts[-1])
            self.sources.append(groups)
            self._texts.append(texts)

    @property
    def is_unsure(self) -> Booleans:
        """The lines that only the line parser can read."""
        return self._chains.is_unsure_so_far

    def own_texts(self, is_wanted: Booleans) -> list[OwnTexts]:
        """Return the texts of some lines, the innermost first."""
        texts = self._texts[0]
        found = [OwnTexts(0, texts, is_wanted & texts.astype(bool), rows_in([]))]
        in_messages: list[LayerGroup] = []
        for depth in range(1, LAYERS_MAX):
            is_known = depth <= len(self.sources)
            sources = selected_layers(self.sources[depth - 1], is_wanted) if is_known else []
            if not (sources or in_messages):
                break
            for group in (*sources, *in_messages):
                certain_rows = group.rows[~_are_guessed(group)]
                for outer in found:
                    outer.is_tried[certain_rows] = False
            unexamined = [group for group in sources if group.format is JSON] + in_messages
            in_messages, texts = self._chains.enclosing_within(unexamined, texts)
            wrapped = rows_in([group for group in sources if group.format.is_wrapper])
            if len(wrapped):
                texts[wrapped] = self._texts[depth][wrapped]
            objects = rows_in([group for group in unexamined if group.format is JSON])
            found.append(OwnTexts(depth, texts, texts.astype(bool), objects))
        return found[::-1]


def _are_guessed(enclosing: LayerGroup) -> Booleans:
    if not isinstance(enclosing.format, TextFormat):
        return np.zeros(len(enclosing.rows), bool)
    has_no_rank = True if enclosing.ranks is None else identical_to(enclosing.ranks, MISSING)
    return ~enclosing.having(STREAM_FIELD) & has_no_rank
