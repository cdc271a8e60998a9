"""The states of a range function, in memory and in the result of a scan. No I/O.

For ``avg_over_time``, a state is a sum and a count. Windows overlap, so a state belongs to a *span*
of windows: with a range of five minutes and a step of one, the lines of one minute have one state,
which five windows share.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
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
            self.size_bytes += series_bytes(labels)
        known = spans.get(span)
        if known is not None:
            self.size_bytes -= reducer.size_bytes(known)
            state = reducer.merge(known, state)
        spans[span] = state
        self.size_bytes += reducer.size_bytes(state)


def series_bytes(labels: Labels) -> int:
    """Return an estimate of the memory for a series, without its states."""
    return _SERIES_BYTES + sum(_LABEL_BYTES + len(name) + len(text) for name, text in labels)


def write_series(
    sent: pb.ScannedSamples, reducer: Reducer, series: Mapping[Labels, Mapping[Span, Any]]
) -> None:
    """Fill the columns of a scan's result."""
    if not series:
        return
    sent.label_counts.extend(map(len, series))
    sent.state_counts.extend(map(len, series.values()))
    sent.label_names.extend([name for labels in series for name, _ in labels])
    sent.label_values.extend([text for labels in series for _, text in labels])
    sent.first_windows.extend([first for spans in series.values() for first, _ in spans])
    sent.end_windows.extend([end for spans in series.values() for _, end in spans])
    states = [state for spans in series.values() for state in spans.values()]
    if reducer.columns == ("frequencies",):
        sent.frequencies.extend(map(RankedValues.to_proto, states))
    elif reducer.columns == ("values",):
        sent.values.extend(states)
    else:
        for name, column in zip(reducer.columns, zip(*states, strict=True), strict=True):
            getattr(sent, name).extend(column)


def series_in(
    sent: pb.ScannedSamples, reducer: Reducer
) -> Iterator[tuple[Labels, dict[Span, Any]]]:
    """Yield the labels and the states of each series in a scan's result."""
    states: Iterable[Any]
    if reducer.columns == ("frequencies",):
        states = map(RankedValues.from_proto, sent.frequencies)
    elif reducer.columns == ("values",):
        states = sent.values
    else:
        states = zip(*[getattr(sent, name) for name in reducer.columns], strict=True)
    labels = zip(sent.label_names, sent.label_values, strict=True)
    spans = zip(zip(sent.first_windows, sent.end_windows, strict=True), states, strict=True)
    for label_count, state_count in zip(sent.label_counts, sent.state_counts, strict=True):
        yield tuple(islice(labels, label_count)), dict(islice(spans, state_count))
