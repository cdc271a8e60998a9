"""The messages between the broker of a metric query and its scans, and the states in them."""

from typing import Any, Generic, TypeVar

from msgspec import Struct

from millstream_server.search.logql.samples.functions import Reducer
from millstream_server.search.logql.samples.series import Labels
from millstream_server.search.logql.samples.windows import Span
from millstream_server.search.logql.syntax.tree import Grouping

State = TypeVar("State")
_SERIES_BYTES = 400
_LABEL_BYTES = 170


class Sampling(Struct):
    """The content of ``SearchSpanRequest.samples``."""

    #: The range aggregation, in LogQL.
    expression: str
    #: The members of ``Windows`` in decimal, because an offset can take them beyond 64 bits.
    windows: list[str]
    grouping: Grouping


class Sampled(Struct, Generic[State]):
    """The content of ``SearchSpanResponse.samples``."""

    series: dict[Labels, dict[Span, State]]
    #: Describes a line that left the pipeline with an error.
    failure: str = ""


class States:
    """The state of a reducer for each series and span."""

    def __init__(self, reducer: Reducer) -> None:
        self._reducer = reducer
        self.series: dict[Labels, dict[Span, Any]] = {}
        #: An estimate of the memory in use.
        self.size_bytes = 0

    def add(self, labels: Labels, span: Span, state: object) -> None:
        """Merge a state, which the caller must no longer use."""
        reducer = self._reducer
        if (spans := self.series.get(labels)) is None:
            spans = self.series[labels] = {}
            self.size_bytes += _SERIES_BYTES
            self.size_bytes += sum(_LABEL_BYTES + len(name) + len(text) for name, text in labels)
        if (known := spans.get(span)) is not None:
            self.size_bytes -= reducer.size_bytes(known)
            state = reducer.merge(known, state)
        spans[span] = state
        self.size_bytes += reducer.size_bytes(state)
