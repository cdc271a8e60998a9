"""Reduces the lines that match in one scan to the states of a range aggregation. No I/O."""

from functools import lru_cache

from msgspec import msgpack

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Line
from millstream_server.logs.line.fine_time import NANOS_PER_MS
from millstream_server.logs.line.streams import TOPIC, loki_nanos
from millstream_server.search.language.terms import Term
from millstream_server.search.logql.pipeline.label_filters import filter_for
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS, Processed
from millstream_server.search.logql.pipeline.stages import names_read
from millstream_server.search.logql.samples.functions import reducer_for
from millstream_server.search.logql.samples.series import Labels
from millstream_server.search.logql.samples.states import Sampled, Sampling, States
from millstream_server.search.logql.samples.windows import Windows
from millstream_server.search.logql.syntax.parser import parse
from millstream_server.search.logql.syntax.tree import Grouping, RangeAggregation
from millstream_server.search.logql.syntax.units import convert
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counts import FineBorders, Groups
from millstream_server.storage.batches.kafka_records import Fields

# The broker decodes a response in one step of its event loop.
_STATE_BYTES_MAX = 1 << 20
_QUOTED_LENGTH_MAX = 200


class Samples:
    """A ``Collector`` that passes each line through the pipeline."""

    def __init__(self, request: pb.SearchSpanRequest, query: Term | None) -> None:
        assert isinstance(query, Pipeline)
        node, self._windows, self._grouping = _decoded(request.samples)
        self._pipeline = query
        self._topic, self._partition = request.topic, request.partition
        self._unwrap = node.unwrap
        self._filters = [filter_for(each) for each in node.unwrap.filters] if node.unwrap else []
        self._may_fail = query.may_fail or node.unwrap is not None
        self._measures_bytes = node.function in ("bytes_over_time", "bytes_rate")
        self._reducer = reducer_for(node)
        self._states = States(self._reducer)
        self._failure = ""
        self.needs_lines = True
        self.is_full = False

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Add a record that matches to the windows that contain it."""
        reducer, nanos = self._reducer, 0
        if reducer.needs_time or self._windows.may_divide(sort_ms):
            place = self._topic, self._partition, offset
            nanos = loki_nanos(fields[3], fields[4], sort_ms, place)
        span = self._windows.span_at(sort_ms * NANOS_PER_MS + nanos)
        if span is None or line is None or (processed := self._pipeline.process(line)) is None:
            return
        if (value := self._value_of(processed, fields[3] or b"")) is None:
            return
        if self._may_fail and processed.get(ERROR):
            self._fail(processed, offset)
            return
        state = reducer.of((sort_ms, nanos, offset, value) if reducer.needs_time else value)
        self._states.add(self._labels_of(processed), span, state)
        self.is_full = self._states.size_bytes >= _STATE_BYTES_MAX

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the states into a response."""
        response.samples = msgpack.encode(Sampled(self._states.series, self._failure))

    def _value_of(self, processed: Processed, raw: bytes) -> float | None:
        """Return None if a line lacks the unwrapped label, or if a filter after it drops it."""
        if self._measures_bytes:
            return len(processed.text.encode() if self._pipeline.changes_text else raw)
        if (unwrap := self._unwrap) is None:
            return 1
        if not (text := processed.get(unwrap.name)):
            return None
        if (value := convert(text, unwrap.unit)) is None:
            details = f"cannot convert {unwrap.name}={text[:_QUOTED_LENGTH_MAX]!r} to {unwrap.unit}"
            processed.fail("SampleExtractionErr", details)
        return (value or 0.0) if all(accepts(processed) for accepts in self._filters) else None

    def _labels_of(self, processed: Processed) -> Labels:
        names = self._grouping.names
        if self._grouping.without:
            pairs = sorted(processed.labels().items())
            return tuple([pair for pair in pairs if pair[1] and pair[0] not in names])
        return tuple([(name, text) for name in names if (text := processed.get(name))])

    def _fail(self, processed: Processed, offset: int) -> None:
        kind, details = (
            processed.get(name)[:_QUOTED_LENGTH_MAX] for name in (ERROR, ERROR_DETAILS)
        )
        self._failure = f"{kind} in the line at offset {offset} of {self._topic}:{self._partition}"
        self._failure += f" ({details})" if details else ""
        self.is_full = True


class CountedSamples(Samples):
    """A ``GroupCollector``, for a request whose ``count`` gives the same result as the pipeline."""

    def __init__(self, request: pb.SearchSpanRequest, query: Term | None) -> None:
        super().__init__(request, query)
        nanos = self._windows.first_end_ns % NANOS_PER_MS
        self.borders = FineBorders(self._topic, self._partition, nanos)

    def add_groups(self, groups: Groups) -> None:
        """Add lines that were counted by their summaries or columns."""
        labels = {values: self._named(values) for values in {values for _, values in groups}}
        for (start_ms, values), count in groups.items():
            assert start_ms is not None
            if span := self._windows.span_at(start_ms * NANOS_PER_MS + self.borders.nanos + 1):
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
def narrowed(plan: str, sampling: bytes) -> Pipeline:
    """Return a pipeline that computes only the labels which a range aggregation reads."""
    query = compiled(plan)[0]
    assert isinstance(query, Pipeline)
    node, _, grouping = _decoded(sampling)
    if grouping.without:
        return query
    reads = set(grouping.names)
    if node.unwrap:
        reads.update([node.unwrap.name], *map(names_read, node.unwrap.filters))
    return Pipeline(query.query, reads)


@lru_cache(maxsize=64)
def _decoded(data: bytes) -> tuple[RangeAggregation, Windows, Grouping]:
    sampling = msgpack.decode(data, type=Sampling)
    node = parse(sampling.expression, may_match_all=True)
    assert isinstance(node, RangeAggregation)
    return node, Windows(*map(int, sampling.windows)), sampling.grouping
