"""The texts within the layers of many lines, and the stack traces in them."""

from functools import cached_property
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import (
    Objects,
    booleans_of,
    containing,
    identical_to,
    objects_of,
)
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.groups import is_json, rows_in
from millstream_server.logs.fields.parsing.layers import JSON
from millstream_server.logs.fields.parsing.priorities import starts_with_pair
from millstream_server.logs.formats.stack_traces import stack_trace_in


class RowTexts(NamedTuple):
    """At most one text for each of some rows."""

    rows: Integers
    texts: Objects

    def only(self, is_kept: Booleans) -> "RowTexts":
        """Return some of the texts."""
        return RowTexts(self.rows[is_kept], self.texts[is_kept])


class LineMessages:
    """``ParsedLine.messages`` of each line, and the stack traces in them."""

    def __init__(self, layers: LayerChains, free_texts: Objects) -> None:
        self._layers = layers
        self._free_texts = free_texts
        is_text = ~layers.is_unsure
        self._has_own_fields = np.zeros(len(free_texts), bool)
        for group in filter(is_json, layers.depths[0] if layers.depths else ()):
            is_text[group.rows] = False
            self._has_own_fields[group.rows] = group.format is JSON
        self._written = [RowTexts(np.flatnonzero(is_text), layers.texts[is_text])]
        for groups in layers.depths:
            inner = RowTexts(rows_in(groups), np.concatenate([group.inner for group in groups]))
            self._written.append(inner.only(~identical_to(inner.texts, None)))

    @cached_property
    def depths(self) -> list[RowTexts]:
        """The visible texts within no layer, within one layer, and so on."""
        whole, *inner = self._written
        return [whole] + [
            RowTexts(rows, self._layers.visible_within(depth, rows, texts))
            for depth, (rows, texts) in enumerate(inner)
        ]

    @cached_property
    def innermost(self) -> RowTexts:
        """The first of ``messages``, for the lines that have any."""
        texts = self._deepest(self.depths, None)
        return RowTexts(np.arange(len(texts)), texts).only(~identical_to(texts, None))

    def starting_with_pair(self) -> Booleans:
        """Return the lines whose innermost text, as it was written, begins with a pair."""
        texts = self._deepest(self._written, "")
        has_pair = containing(texts.tolist(), "=")
        has_pair[has_pair] = booleans_of(map(starts_with_pair, texts[has_pair]))
        return has_pair

    @cached_property
    def traces(self) -> RowTexts:
        """The stack trace in the innermost message."""
        rows, texts = self.innermost.only(containing(self.innermost.texts.tolist(), "\n"))
        traces = RowTexts(rows, objects_of(map(stack_trace_in, texts), len(rows)))
        return traces.only(booleans_of(traces.texts))

    @cached_property
    def before_traces(self) -> RowTexts:
        """The first part of ``message_and_trace``."""
        rows, traces = self.traces
        wholes = self.innermost.texts[self.innermost.rows.searchsorted(rows)]
        parts = objects_of(map(str.rstrip, map(str.removesuffix, wholes, traces)), len(rows))
        is_divided = containing(self._free_texts[rows].tolist(), "\n")
        return RowTexts(rows, parts).only(
            is_divided & booleans_of(parts) & ~self._has_own_fields[rows]
        )

    def _deepest(self, depths: list[RowTexts], default: str | None) -> Objects:
        deepest: Objects = np.full(len(self._free_texts), default, object)
        for rows, texts in depths:
            deepest[rows] = texts
        return deepest
