"""Reduces many lines to the states of a range aggregation at once. No I/O.

The lines that have the same labels and lie in the same windows form a *group*. Python code runs
once for each group. For ``sum by (status) (rate({app="shop"} | json [5m]))`` with a step of one
minute, a block of ten thousand lines thus needs one state for each status and minute.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Set
from itertools import count
from typing import Any, NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import Objects, booleans_of, integers_of
from millstream_server.logs.columns.table import Floats, Integers, group_rows
from millstream_server.logs.fields.loki.streams import DERIVED_FROM
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.search.logql.columns.parser_labels import parser_values
from millstream_server.search.logql.columns.processed_columns import (
    ProcessedColumns,
    processed_columns,
)
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS
from millstream_server.search.logql.pipeline.stages import may_fail, names_read
from millstream_server.search.logql.series import Labels
from millstream_server.search.logql.syntax import tree
from millstream_server.search.results.samples.functions import Reducer, measures_bytes
from millstream_server.search.results.samples.windows import SampleWindows, Span
from millstream_server.search.scan.line_columns import line_columns
from millstream_server.search.scan.selected_rows import SelectedRows

# The distances between times must fit in 64 bits.
_EXTENT_NS_MAX = 2**62


class SampleGroup(NamedTuple):
    """Lines with the same labels and the same span."""

    labels: Labels
    span: Span
    #: Ascending.
    indexes: Integers


class BulkSamples:
    """The samples in some rows that match the selector and the line filters of a pipeline."""

    def __init__(
        self,
        rows: SelectedRows,
        node: tree.RangeAggregation,
        grouping: tree.Grouping,
        pipeline: Pipeline,
        windows: SampleWindows,
        series_fields: Set[str],
        *,
        fails_on_error: bool,
    ) -> None:
        """``series_fields`` are the parsers' labels that a grouping with ``without`` keeps."""
        self._fails_on_error = fails_on_error
        self._series_fields = series_fields
        self._rows = rows
        self._grouping = grouping
        self._windows = windows
        self._lines = line_columns(rows)
        #: The rows that must pass through the pipeline one by one, such as those with errors.
        self.needs_line: Booleans = np.ones(len(rows), bool)
        self._is_sample = np.zeros(len(rows), bool)
        self._values: Floats = np.ones(len(rows))
        self._label_columns: dict[str, Objects] = {}
        self._field_columns: list[Objects] = []
        columns = self._processed(node, pipeline)
        if columns is not None:
            self._read(node, pipeline, columns)

    def groups(self, labels_at: Callable[[int], Labels]) -> Iterator[SampleGroup]:
        """Yield the groups in the order in which the scan reaches them. ``labels_at`` returns the
        labels of one row, which is needed only for a grouping that does not name them."""
        if not self._is_sample.any():
            return
        indexes = np.flatnonzero(self._is_sample)
        firsts, stops = self._spans(indexes)
        is_in_window = firsts < stops
        indexes = indexes[is_in_window]
        firsts = firsts[is_in_window]
        stops = stops[is_in_window]
        keys = [firsts, stops, *(_codes(texts[indexes]) for texts in self._label_columns.values())]
        if self._grouping.without:
            keys.append(self._rows.headers.codes[indexes])
            keys += (_codes(texts[indexes]) for texts in self._field_columns)
        numbers, examples = group_rows(len(indexes), keys)
        members = indexes[numbers.argsort(kind="stable")]
        bounds = np.append(0, np.bincount(numbers).cumsum())
        nearest = -members[bounds[1:] - 1] if self._rows.context.backwards else members[bounds[:-1]]
        for number in nearest.argsort().tolist():
            example = examples.item(number)
            index = indexes.item(example)
            yield SampleGroup(
                labels_at(index) if self._grouping.without else self._labels_at(index),
                (firsts.item(example), stops.item(example)),
                members[bounds[number] : bounds[number + 1]],
            )

    def state_of(self, indexes: Integers, reducer: Reducer) -> Any:
        """Return the state of some rows of a group."""
        if reducer.of_all is not None:
            return reducer.of_all(self._values[indexes].tolist())
        # Only the first or the last line counts.
        rows = self._rows
        columns = [rows.sort_ms, rows.loki_nanos, rows.offsets, self._values]
        order = indexes[np.lexsort([column[indexes] for column in reversed(columns[:-1])])]
        first, last = ([column.item(index) for column in columns] for index in order[[0, -1]])
        return reducer.merge(reducer.of(first), reducer.of(last))

    def _processed(
        self, node: tree.RangeAggregation, pipeline: Pipeline
    ) -> ProcessedColumns | None:
        windows = self._windows
        if windows.range_ns + windows.steps * windows.step_ns >= _EXTENT_NS_MAX:
            return None
        has_parser = any(isinstance(stage, tree.Parser) for stage in pipeline.stages)
        if self._grouping.without and has_parser:  # Every member of a line is then a label.
            return None
        return processed_columns(pipeline, self._lines, sampled_labels(node, self._grouping))

    def _read(
        self, node: tree.RangeAggregation, pipeline: Pipeline, columns: ProcessedColumns
    ) -> None:
        needs_line = np.zeros(len(self._rows), bool)
        if measures_bytes(node) and pipeline.changes_text:
            self._values = np.diff(columns.texts.bounds).astype(np.float64)
        elif measures_bytes(node):
            self._values = self._rows.value_sizes.astype(np.float64)
        elif node.unwrap:
            columns.is_kept &= booleans_of(columns.get(node.unwrap.name))
            self._values, is_number = columns.numbers(
                node.unwrap.name, node.unwrap.unit, columns.is_kept
            )
            self._values += 0.0  # This turns -0 into 0.
            needs_line |= columns.is_kept & ~is_number
            for stage in node.unwrap.filters:
                columns.run(stage)
        if self._fails_on_error:
            needs_line |= columns.is_kept & booleans_of(columns.get(ERROR))
        if self._grouping.without:
            # These labels and the headers determine all others.
            for name in DERIVED_FROM:
                self._label_columns[name], is_unsure = self._lines.label(name, or_metadata=False)
                needs_line |= is_unsure
            if any(map(may_fail, pipeline.stages)):
                self._field_columns += map(columns.get, (ERROR, ERROR_DETAILS))
            formats = (stage for stage in pipeline.stages if isinstance(stage, tree.LabelFormat))
            for name in set(self._series_fields).union(*map(names_read, formats)):
                if fields := pipeline.fields_for(name):
                    texts, is_unsure = parser_values(self._rows.lines, fields)
                    self._field_columns.append(texts)
                    needs_line |= is_unsure
        else:
            self._label_columns = {name: columns.get(name) for name in self._grouping.names}
        self.needs_line = needs_line | columns.is_unsure
        times_ms = self._windows.times_ms
        is_in_range = (self._rows.sort_ms >= times_ms.start) & (self._rows.sort_ms < times_ms.stop)
        self._is_sample = columns.is_kept & ~self.needs_line & is_in_range

    def _spans(self, indexes: Integers) -> tuple[Integers, Integers]:
        """Return both parts of ``SampleWindows.span_at`` for some rows."""
        first_end_ns, step_ns, steps, range_ns = self._windows
        end_ms, end_nanos = divmod(first_end_ns, NANOS_PER_MS)
        before_end_ns = (end_ms - self._rows.sort_ms[indexes]) * NANOS_PER_MS + end_nanos
        may_divide = before_end_ns % step_ns < NANOS_PER_MS
        may_divide |= (before_end_ns - range_ns) % step_ns < NANOS_PER_MS
        if may_divide.any():
            before_end_ns[may_divide] -= self._rows.take(indexes[may_divide]).loki_nanos
        firsts = np.maximum(0, -(before_end_ns // step_ns))
        stops = np.minimum(steps, -((before_end_ns - range_ns) // step_ns))
        return firsts, stops

    def _labels_at(self, index: int) -> Labels:
        pairs = ((name, self._label_columns[name][index]) for name in self._grouping.names)
        return tuple(pair for pair in pairs if pair[1])


def sampled_labels(node: tree.RangeAggregation, grouping: tree.Grouping) -> set[str]:
    """Return the labels that an aggregation reads after its stages."""
    reads = {ERROR_DETAILS} if grouping.without else set(grouping.names)
    if node.unwrap:
        reads.update([node.unwrap.name], *map(names_read, node.unwrap.filters))
    return reads


def _codes(texts: Objects) -> Integers:
    numbers: dict[str, int] = defaultdict(count().__next__)
    return integers_of(map(numbers.__getitem__, texts.tolist()), len(texts))
