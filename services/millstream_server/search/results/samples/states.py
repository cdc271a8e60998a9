"""The states of a range function, in memory and in the result of a scan. No I/O.

For ``avg_over_time``, a state is a sum and a count. Windows overlap, so a state belongs to a *span*
of windows: with a range of five minutes and a step of one, the lines of one minute have one state,
which five windows share.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.logql.series import Labels
from millstream_server.search.results.samples.functions import Reducer
from millstream_server.search.results.samples.quantiles import RankedValues
from millstream_server.search.results.samples.windows import Span

_SERIES_BYTES = 400
_LABEL_BYTES = 170


class SampleStates:
    """The state of a reducer for each series and span."""

    def __init__(self, reducer: Reducer) -> None:
        self._reducer = reducer
        self.series: dict[Labels, dict[Span, Any]] = {}
        #: An estimate of the memory in use.
        self.size_bytes = 0

    def add(self, labels: Labels, span: Span, state: object) -> None:
        """Merge a state, which the caller must no longer use."""
        reducer = self._reducer
        spans = self.series.get(labels)
        if spans is None:
            spans = self.series[labels] = {}
            self.size_bytes += _SERIES_BYTES
            self.size_bytes += sum(_LABEL_BYTES + len(name) + len(text) for name, text in labels)
        known = spans.get(span)
        if known is not None:
            self.size_bytes -= reducer.size_bytes(known)
            state = reducer.merge(known, state)
        spans[span] = state
        self.size_bytes += reducer.size_bytes(state)


def write_series(
    sent: pb.SampledSeries, reducer: Reducer, labels: Labels, spans: Mapping[Span, Any]
) -> None:
    """Fill an empty message with the states of a series."""
    sent.label_names.extend([name for name, _ in labels])
    sent.label_values.extend([text for _, text in labels])
    sent.first_windows.extend([first for first, _ in spans])
    sent.end_windows.extend([end for _, end in spans])
    states = spans.values()
    if reducer.columns == ("frequencies",):
        sent.frequencies.extend(map(RankedValues.to_proto, states))
    elif reducer.columns == ("values",):
        sent.values.extend(states)
    else:
        for name, column in zip(reducer.columns, zip(*states, strict=True), strict=True):
            getattr(sent, name).extend(column)


def labels_in(sent: pb.SampledSeries) -> Labels:
    """Return the labels of a series that a scan has sent."""
    return tuple(zip(sent.label_names, sent.label_values, strict=True))


def states_in(sent: pb.SampledSeries, reducer: Reducer) -> Iterator[tuple[Span, Any]]:
    """Return the spans and the states of a series that a scan has sent."""
    states: Iterable[Any]
    if reducer.columns == ("frequencies",):
        states = map(RankedValues.from_proto, sent.frequencies)
    elif reducer.columns == ("values",):
        states = sent.values
    else:
        states = zip(*[getattr(sent, name) for name in reducer.columns], strict=True)
    return zip(zip(sent.first_windows, sent.end_windows, strict=True), states, strict=True)
