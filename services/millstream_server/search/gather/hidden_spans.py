"""Leaves the spans that did not fail out of a search with ``failed_spans_only``. No I/O.

Only the scans of topics that receive traces get a narrower query. Those of other topics keep their
fast paths, such as counts from summaries. Cursors, probes and the conditions of groups and patterns
all refer to the caller's own query.
"""

from collections.abc import Iterable
from functools import cache

from millstream.v1 import search_service_pb2 as pb
from millstream_server.logs.derived_fields.extractions import extracted_names
from millstream_server.logs.fields.traces.spans import SPAN_FILTER, SPAN_FILTER_FIELDS
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.search.language.parser import (
    QueryError,
    extractions_in,
    split_positions,
    with_condition,
)


class HiddenSpans:
    """Chooses the query for each topic of one search."""

    def __init__(self, request: pb.SearchRequest, log_topics: LogTopics) -> None:
        """The request's query must be valid."""
        self._query = split_positions(request.query).rest
        self._is_requested = request.failed_spans_only
        self._receives_traces = cache(log_topics.receives_traces)
        self._narrowed = self._query
        self._obstacle = ""
        if self._is_requested:
            self._narrow()

    def _narrow(self) -> None:
        extracted = SPAN_FILTER_FIELDS.intersection(extracted_names(extractions_in(self._query)))
        if extracted:
            self._obstacle = f"an extraction redefines the field {as_code(min(extracted))}"
            return
        try:
            self._narrowed = with_condition(self._query, SPAN_FILTER)
        except QueryError as error:
            self._obstacle = f"hiding them needs three more terms, and {error.problem}"

    def query_for(self, topic: str) -> str:
        """Return the query for the scans of a topic, which has no conditions on positions."""
        return self._narrowed if self._concerns([topic]) else self._query

    def hides_any(self, topics: Iterable[str]) -> bool:
        """True if a search of these topics may leave out spans."""
        return not self._obstacle and self._concerns(topics)

    def warnings(self, topics: Iterable[str]) -> list[str]:
        """Return a warning if these topics may have spans that cannot be left out."""
        if self._obstacle and self._concerns(topics):
            return [f"Spans that did not fail are included, because {self._obstacle}."]
        return []

    def _concerns(self, topics: Iterable[str]) -> bool:
        return self._is_requested and any(map(self._receives_traces, topics))
