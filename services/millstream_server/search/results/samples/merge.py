"""Merges the scans of a range aggregation, and computes the value of each window. No I/O."""

from collections import Counter
from collections.abc import Iterator
from typing import Any

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.loki.streams import TOPIC, label_field
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.series import Labels, Matrix
from millstream_server.search.logql.syntax.printer import format_query
from millstream_server.search.logql.syntax.tree import Grouping, LogQuery, RangeAggregation
from millstream_server.search.results.samples.functions import is_additive, reducer_for
from millstream_server.search.results.samples.states import SampleStates, series_in
from millstream_server.search.results.samples.used_stages import fails_on_error, used_stages
from millstream_server.search.results.samples.windows import SampleWindows, Span

_STATE_BYTES_MAX = 64 << 20
_POINTS_MAX = 500_000
# Merging states of this size takes about a millisecond.
_STEP_BYTES = 128 * 1024
_COUNTING_FUNCTIONS = ("count_over_time", "rate", "absent_over_time")
_ADVICE = (
    "Group by fewer labels, as in `sum by (service_name) (...)` or "
    "`max_over_time(...) by (service_name)`, select fewer lines, or use a longer step."
)


class SampleTotals:
    """An ``Aggregation``. Its generators yield to the event loop, and raise LogQLError."""

    def __init__(
        self,
        node: RangeAggregation,
        times_ns: range,
        summed: Grouping | None,
        outer_grouping: tuple[str, ...] = (),
    ) -> None:
        self._node = node
        self._times_ns = times_ns
        step_ns = times_ns.step if len(times_ns) > 1 else node.range_ns
        self.windows = SampleWindows(
            times_ns[0] - node.offset_ns, step_ns, len(times_ns), node.range_ns
        )
        grouping = _grouping_for(node, summed)
        self._options = pb.SampleOptions(
            expression=format_query(node),
            first_end_ns=str(self.windows.first_end_ns),
            step_ns=str(step_ns),
            range_ns=str(node.range_ns),
            window_count=len(times_ns),
            grouping=grouping.names,
            without=grouping.without,
            outer_grouping=outer_grouping,
            counting=_count_for(node, self.windows, grouping),
        )
        self._reducer = reducer_for(node)
        self._states = SampleStates(self._reducer)
        self._step_bytes = 0

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Ask a scan for the states of the aggregation."""
        request.samples.CopyFrom(self._options)

    def add(self, response: pb.SearchSpanResponse) -> Iterator[None]:
        """Merge the result of a scan."""
        sampled = response.samples
        states = self._states
        if sampled.failure:
            raise LogQLError(
                f"pipeline error: {sampled.failure}. "
                'To skip such lines, end the pipeline with | __error__=""'
            )
        for labels, spans in series_in(sampled, self._reducer):
            for span, state in spans.items():
                states.add(labels, span, state)
                if self._is_due(state):
                    yield
        if states.size_bytes > _STATE_BYTES_MAX:
            raise LogQLError(
                f"{self._node.function} needs more than {_STATE_BYTES_MAX >> 20} MiB for its "
                f"{len(states.series):,} or more series. {_ADVICE}"
            )

    def write(self, matrix: Matrix) -> Iterator[None]:
        """Move the series into an empty matrix."""
        points = 0
        while self._states.series:
            labels, spans = self._states.series.popitem()
            values = matrix[labels] = {}
            yield from self._evaluate((0, self.windows.steps), None, spans, values)
            points += len(values)
            if points > _POINTS_MAX:
                raise LogQLError(
                    f"{self._node.function} gives more than {_POINTS_MAX:,} points. {_ADVICE}"
                )
        if self._node.function == "absent_over_time":
            present = matrix.pop((), {})
            absent = {time_ns: 1.0 for time_ns in self._times_ns if time_ns not in present}
            if absent:
                matrix[_fixed_labels(self._node.query)] = absent

    def _evaluate(
        self, windows: Span, shared: object, spans: dict[Span, Any], values: dict[int, float]
    ) -> Iterator[None]:
        """Compute some windows, given a state that all of them include, and the other states that
        any of them includes. Halving the windows merges each state only a logarithmic number of
        times, however much they overlap, and needs no subtraction."""
        reducer = self._reducer
        first, stop = windows
        middle = (first + stop) // 2
        earlier = {}
        later = {}
        shared = None if shared is None else reducer.copy(shared)
        for span, state in spans.items():
            span_first, span_stop = span
            if span_first <= first and stop <= span_stop:
                shared = reducer.copy(state) if shared is None else reducer.merge(shared, state)
                if self._is_due(state):
                    yield
                continue
            if span_first < middle:
                earlier[span] = state
            if span_stop > middle:
                later[span] = state
        if earlier or later:
            yield from self._evaluate((first, middle), shared, earlier, values)
            yield from self._evaluate((middle, stop), shared, later, values)
        elif shared is not None:
            values.update(dict.fromkeys(self._times_ns[first:stop], reducer.result(shared)))
            if self._is_due(shared, stop - first):
                yield

    def _is_due(self, state: object, uses: int = 1) -> bool:
        """Note the work on a state. Returns True if the event loop should run."""
        work_bytes = self._step_bytes + uses * self._reducer.size_bytes(state)
        self._step_bytes = work_bytes % _STEP_BYTES
        return work_bytes >= _STEP_BYTES


def _grouping_for(node: RangeAggregation, summed: Grouping | None) -> Grouping:
    """Return the labels that scans must distinguish, with sorted names."""
    if node.function == "absent_over_time":
        return Grouping(())
    grouping = node.grouping or (summed if is_additive(node) else None) or Grouping((), True)
    names = set(grouping.names)
    # The unwrapped label becomes the value. Only the function's own `by` can keep it.
    if node.unwrap and grouping.without:
        names.add(node.unwrap.name)
    elif node.unwrap and not node.grouping:
        names.discard(node.unwrap.name)
    return Grouping(tuple(sorted(names)), grouping.without)


def _count_for(
    node: RangeAggregation, windows: SampleWindows, grouping: Grouping
) -> SearchCounting:
    """Return the count by which summaries and columns can stand for lines, or an empty one."""
    if node.function not in _COUNTING_FUNCTIONS or node.unwrap or grouping.without:
        return SearchCounting()
    pipeline = Pipeline(LogQuery(node.query.matchers, used_stages(node, grouping, ())))
    bucket_ms = windows.bucket_ms
    if bucket_ms is None or fails_on_error(node, grouping, ()):
        return SearchCounting()
    if not all(map(pipeline.keeps, grouping.names)):
        return SearchCounting()
    return SearchCounting(
        fields=[label_field(name, or_metadata=True) for name in grouping.names if name != TOPIC],
        interval_ms=bucket_ms,
        origin_ms=windows.first_end_ns // NANOS_PER_MS % bucket_ms,
    )


def _fixed_labels(query: LogQuery) -> Labels:
    """Return the labels whose only matcher is an equality."""
    uses = Counter(matcher.name for matcher in query.matchers)
    equalities = [each for each in query.matchers if each.operator == "=" and each.value]
    return tuple(sorted((each.name, each.value) for each in equalities if uses[each.name] == 1))
