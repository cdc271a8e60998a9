"""Reduces the lines that match in one scan to the states of a range aggregation. No I/O."""

from functools import lru_cache, partial
from itertools import takewhile

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.loki.streams import DETECTED_LEVEL, TOPIC, loki_nanos
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.search.logql.columns.stored_labels import stored_json_labels
from millstream_server.search.logql.pipeline.label_filters import filter_for
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS, ProcessedLine
from millstream_server.search.logql.pipeline.required_literals import required_by
from millstream_server.search.logql.pipeline.stages import names_read
from millstream_server.search.logql.series import Labels
from millstream_server.search.logql.syntax.tree import Grouping, Keep, LogQuery, Parser
from millstream_server.search.logql.units import convert
from millstream_server.search.results.samples.bulk_samples import (
    BulkSamples,
    SampleGroup,
    sampled_labels,
)
from millstream_server.search.results.samples.functions import (
    STATE_BYTES,
    measures_bytes,
    range_aggregation_in,
    reducer_for,
)
from millstream_server.search.results.samples.states import SampleStates, series_bytes, write_series
from millstream_server.search.results.samples.used_stages import fails_on_error, used_stages
from millstream_server.search.results.samples.windows import SampleWindows
from millstream_server.search.scan.collectors import LineCollector, PerLineCollector
from millstream_server.search.scan.counting.counter import FineBorders, GroupCounts
from millstream_server.search.scan.row_counts import GroupCollector
from millstream_server.search.scan.selected_rows import HANDFUL, SelectedRows
from millstream_server.search.terms.term import Term
from millstream_server.storage.batches.kafka_records import Fields

# The broker decodes a response in one step of its event loop.
_STATE_BYTES_MAX = 1 << 20
_QUOTED_LENGTH_MAX = 200
# This limits the work that is lost when the states are full.
_BULK_ROWS_MAX = 16_384
# A line without a valid value fails even a query that asks for errors.
_UNCONVERTED = float("nan")


def sample_collector(request: pb.SearchSpanRequest, term: Term | None) -> LineCollector:
    """Return a collector that also takes counts, if a count can stand for the pipeline."""
    assert isinstance(term, Pipeline)
    asked = request.samples
    grouping = Grouping(tuple(asked.grouping), asked.without)
    narrowed = _narrowed(term, asked.expression, grouping, tuple(asked.outer_grouping))
    if asked.counting.interval_ms and all(map(narrowed.keeps, asked.grouping)):
        return _CountedSampleCollector(request, narrowed)
    return _BulkSampleCollector(request, narrowed)


class _SampleCollector(PerLineCollector):
    """Passes single lines through the pipeline, and keeps the states."""

    needs_lines = True

    def __init__(self, request: pb.SearchSpanRequest, pipeline: Pipeline) -> None:
        asked = request.samples
        node = range_aggregation_in(asked.expression)
        self._node = node
        self._grouping = Grouping(tuple(asked.grouping), asked.without)
        self._pipeline = pipeline
        self._series_fields = {*asked.outer_grouping, *_kept_names(pipeline)}
        super().__init__(self._pipeline)
        self._windows = SampleWindows(
            int(asked.first_end_ns), int(asked.step_ns), asked.window_count, int(asked.range_ns)
        )
        self._topic = request.topic
        self._partition = request.partition
        self._unwrap = node.unwrap
        self._filters = [filter_for(each) for each in node.unwrap.filters] if node.unwrap else []
        self._fails_on_error = fails_on_error(node, self._grouping, asked.outer_grouping)
        self._measures_bytes = measures_bytes(node)
        self._reducer = reducer_for(node)
        self._states = SampleStates(self._reducer)
        self._failure = ""

    def add(
        self,
        sort_ms: int,
        time_ms: int,
        offset: int,
        epoch: int,
        fields: Fields,
        line: ParsedLine | None,
    ) -> None:
        """Add a record that matches to the windows that contain it."""
        _, _, _, raw, headers = fields
        reducer = self._reducer
        nanos = 0
        if reducer.needs_time or self._windows.may_divide(sort_ms):
            place = self._topic, self._partition, offset
            nanos = loki_nanos(None if line and line.is_event else raw, headers, sort_ms, place)
        span = self._windows.span_at(sort_ms * NANOS_PER_MS + nanos)
        if span is None or line is None:
            return
        processed = self._pipeline.process(line)
        value = None if processed is None else self._value_of(processed, raw or b"")
        if processed is None or value is None:
            return
        if value is _UNCONVERTED or (self._fails_on_error and processed.get(ERROR)):
            self._fail(processed, offset)
            return
        state = reducer.of((sort_ms, nanos, offset, value) if reducer.needs_time else value)
        self._states.add(self._labels_of(processed), span, state)
        self.is_full = self._states.size_bytes >= _STATE_BYTES_MAX

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the states into a response."""
        response.samples.failure = self._failure
        write_series(response.samples, self._reducer, self._states.series)

    def _value_of(self, processed: ProcessedLine, raw: bytes) -> float | None:
        """Return None if a line lacks the unwrapped label, or if a filter after it drops it."""
        if self._measures_bytes:
            return len(processed.text.encode() if self._pipeline.changes_text else raw)
        unwrap = self._unwrap
        if unwrap is None:
            return 1
        text = processed.get(unwrap.name)
        if not text:
            return None
        value = convert(text, unwrap.unit)
        if value is None:
            details = f"cannot convert {unwrap.name}={text[:_QUOTED_LENGTH_MAX]!r} to {unwrap.unit}"
            processed.fail("SampleExtractionErr", details)
        if not all(accepts(processed) for accepts in self._filters):
            return None
        return _UNCONVERTED if value is None else value or 0.0

    def _labels_of(self, processed: ProcessedLine) -> Labels:
        names = self._grouping.names
        if self._grouping.without:
            named = {name: processed.get(name) for name in self._series_fields}
            pairs = sorted((processed.labels() | named).items())
            return tuple([pair for pair in pairs if pair[1] and pair[0] not in names])
        return tuple([(name, text) for name in names if (text := processed.get(name))])

    def _fail(self, processed: ProcessedLine, offset: int) -> None:
        kind, details = (
            processed.get(name)[:_QUOTED_LENGTH_MAX] for name in (ERROR, ERROR_DETAILS)
        )
        self._failure = f"{kind} in the line at offset {offset} of {self._topic}:{self._partition}"
        self._failure += f" ({details})" if details else ""
        self.is_full = True


class _BulkSampleCollector(_SampleCollector):
    """Passes most lines through the pipeline in bulk."""

    def __init__(self, request: pb.SearchSpanRequest, pipeline: Pipeline) -> None:
        super().__init__(request, pipeline)
        self.term = term = _preselection(pipeline)
        filters_by_cells = term.cells_suffice or (term is pipeline and not term.line_filters)
        if filters_by_cells and not self._grouping.without:
            reads = sampled_labels(self._node, self._grouping)
            self.json_labels = stored_json_labels(pipeline, reads)

    def add_rows(self, rows: SelectedRows) -> int:
        """Add the nearest rows, as far as the states have space, and return their number."""
        if len(rows) <= HANDFUL and not (self.json_labels and rows.block.is_sealed):
            return self._add_lines(rows, np.ones(len(rows), bool))
        rows = rows.nearest(_BULK_ROWS_MAX)
        samples = BulkSamples(
            rows,
            self._node,
            self._grouping,
            self._pipeline,
            self._windows,
            self._series_fields,
            fails_on_error=self._fails_on_error,
        )
        groups, fitting_count = self._fitting_groups(rows, samples)
        count = self._add_lines(rows, samples.needs_line & rows.is_nearest(fitting_count))
        count = min(count, fitting_count)
        is_taken = rows.is_nearest(count)
        for labels, span, indexes in groups:
            taken = indexes if count == len(rows) else indexes[is_taken[indexes]]
            if len(taken):
                self._states.add(labels, span, samples.state_of(taken, self._reducer))
        self.is_full |= fitting_count < len(rows) or self._states.size_bytes >= _STATE_BYTES_MAX
        return count

    def _fitting_groups(
        self, rows: SelectedRows, samples: BulkSamples
    ) -> tuple[list[SampleGroup], int]:
        """Return the groups that have space, and the number of rows before the next group."""
        groups: list[SampleGroup] = []
        known = self._states.series
        new_series = set()
        size_bytes = self._states.size_bytes
        for group in samples.groups(partial(self._labels_at, rows)):
            if groups and size_bytes >= _STATE_BYTES_MAX:
                nearest = group.indexes.item(-1 if rows.context.backwards else 0)
                return groups, rows.count_through(nearest) - 1
            groups.append(group)
            if group.labels not in known and group.labels not in new_series:
                new_series.add(group.labels)
                size_bytes += series_bytes(group.labels)
            if group.span not in known.get(group.labels, ()):
                size_bytes += STATE_BYTES
        return groups, len(rows)

    def _add_lines(self, rows: SelectedRows, wanted: Booleans) -> int:
        """Add some rows one by one. Returns the number of rows that the scan has passed."""
        for index in rows.one_by_one(wanted):
            self.add_row(rows, index)
            if self.is_full or rows.context.is_late():
                return rows.count_through(index)
        return len(rows)

    def _labels_at(self, rows: SelectedRows, index: int) -> Labels:
        processed = self._pipeline.process(rows.line(index))
        assert processed is not None
        return self._labels_of(processed)


class _CountedSampleCollector(_SampleCollector, GroupCollector):
    """Serves a request whose ``counting`` gives the same result as the pipeline."""

    def __init__(self, request: pb.SearchSpanRequest, pipeline: Pipeline) -> None:
        super().__init__(request, pipeline)
        self._border_nanos = self._windows.first_end_ns % NANOS_PER_MS
        self.counting = request.samples.counting
        self.borders = FineBorders(self._topic, self._partition, self._border_nanos)

    def add_groups(self, groups: GroupCounts) -> None:
        """Add lines that were counted by their summaries or columns."""
        labels = {values: self._named(values) for values in {values for _, values in groups}}
        for (start_ms, values), count in groups.items():
            assert start_ms is not None
            span = self._windows.span_at(start_ms * NANOS_PER_MS + self._border_nanos + 1)
            if span:
                self._states.add(labels[values], span, self._reducer.of(count))
        self.is_full = self._states.size_bytes >= _STATE_BYTES_MAX

    def _named(self, values: tuple[str, ...]) -> Labels:
        texts = iter(values)
        return tuple(
            (name, text)
            for name in self._grouping.names
            if (text := self._topic if name == TOPIC else next(texts))
        )


@lru_cache(maxsize=64)
def _narrowed(
    pipeline: Pipeline, expression: str, grouping: Grouping, outer_names: tuple[str, ...]
) -> Pipeline:
    """Return a pipeline that computes only the text and the labels which an aggregation reads."""
    node = range_aggregation_in(expression)
    query = LogQuery(pipeline.query.matchers, used_stages(node, grouping, outer_names))
    if grouping.without:
        return Pipeline(query, parser_fields=pipeline.parser_labels)
    unwrap = node.unwrap
    reads: set[str] = set().union(*map(names_read, query.stages))
    if unwrap:
        reads.update([unwrap.name], *map(names_read, unwrap.filters))
    fields = set(pipeline.parser_labels)
    if DETECTED_LEVEL in grouping.names and LEVEL.name not in reads:
        # Grafana's log volume groups by both names. A parser's level is in `detected_level`, which
        # summaries can count.
        fields.discard(LEVEL.name)
    return Pipeline(query, reads.union(grouping.names), fields)


@lru_cache(maxsize=64)
def _preselection(pipeline: Pipeline) -> Pipeline:
    """Return the filter for a scan whose collector runs the whole pipeline. It ends before the
    first parser, so that no line is parsed twice, unless a later filter requires a literal: the
    prefilter then spares most lines from being parsed at all."""
    early = list(takewhile(lambda stage: not isinstance(stage, Parser), pipeline.stages))
    query = LogQuery(pipeline.query.matchers, (*pipeline.line_filters, *early))
    if early == pipeline.stages or len(required_by(query)) < len(pipeline.required()):
        return pipeline
    return Pipeline(query, reads=(), parser_fields=pipeline.parser_labels)


def _kept_names(pipeline: Pipeline) -> list[str]:
    """Return the labels that ``| keep`` names."""
    return [
        label if isinstance(label, str) else label.name
        for stage in pipeline.stages
        if isinstance(stage, Keep)
        for label in stage.labels
    ]
