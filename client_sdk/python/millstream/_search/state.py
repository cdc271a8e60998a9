"""Joins the responses of a search's calls into one result. This module does no I/O."""

from dataclasses import replace
from typing import Any

from google.protobuf.message import Message

from millstream._client.offsets import TopicPartition
from millstream._errors import IncompleteSearchError
from millstream._errors.status import from_code
from millstream._loggers import get_logger
from millstream._search.results import (
    SearchCounts,
    SearchFailure,
    SearchPage,
    SearchProgress,
    count_from_proto,
    cut_from_proto,
    hit_from_proto,
    progress_from_proto,
)
from millstream.shared.wording import counted
from millstream.v1 import search_service_pb2 as pb

_log = get_logger("millstream.search")
_FAILURES_NAMED_MAX = 3


class SearchState:
    """The responses that a search has received so far, and the request that continues it."""

    #: The method of ``SearchService``, and the class of its responses.
    method = "Search"
    response_type: Any = pb.SearchResponse

    def __init__(
        self, request: pb.SearchRequest, *, allow_partial: bool, logs_warnings: bool = True
    ) -> None:
        self._request = request
        self._logs_warnings = logs_warnings
        self._allow_partial = allow_partial
        self._progress = SearchProgress()
        # The progress when the previous call failed.
        self._earlier = SearchProgress()
        self.counts = SearchCounts()

    @property
    def has_fields(self) -> bool:
        """True if the search asks for the fields of its hits."""
        return bool(self._request.fields)

    @property
    def follows(self) -> bool:
        """True if the search continues with new records."""
        return self._request.follow

    @property
    def cursor(self) -> bytes | None:
        """The cursor after the last response."""
        return self._request.cursor or None

    def begin_call(self) -> Message:
        """Return the request for the next call. Counts have no cursor, so they start again."""
        self.counts = SearchCounts()
        if self._request.cursor:
            self._earlier = self._progress
        return self._request

    def take(self, response: pb.SearchResponse) -> SearchPage:
        """Record a response, and return its page."""
        request = self._request
        progress = self._joined(progress_from_proto(response.progress))
        request.cursor = response.cursor
        if request.HasField("limit") and not progress.following:
            request.limit -= len(response.hits)
        names = request.count.statistics[:]
        self.counts.extend(count_from_proto(count, names) for count in response.counts)
        self.counts.removing_policies = progress.removing_policies
        if response.progress.HasField("cut"):
            self.counts.cut = cut_from_proto(response.progress.cut)
        if request.follow:
            known = set(map(_identity, self._progress.failures))
            if new := tuple(
                failure for failure in progress.failures if _identity(failure) not in known
            ):
                _log.warning("%s", _describe(new))
        for warning in progress.warnings:
            if self._logs_warnings and warning not in self._progress.warnings:
                _log.warning("%s", warning)
        self._progress = progress
        hits = [hit_from_proto(hit, is_interpreted=request.interpret) for hit in response.hits]
        return SearchPage(hits, progress)

    def _joined(self, progress: SearchProgress) -> SearchProgress:
        """Add the bytes and failures of earlier calls, which a cursor does not hold."""
        failures = progress.failures
        if not progress.following:
            latest = {_place(failure): failure for failure in (*self._earlier.failures, *failures)}
            failures = tuple(latest.values())
        return replace(
            progress,
            bytes_searched=self._earlier.bytes_searched + progress.bytes_searched,
            failures=failures,
        )

    def check_complete(self) -> None:
        """Raise IncompleteSearchError if hits may be missing, unless the caller accepts that."""
        failures = self._progress.failures
        if failures and not self._allow_partial:
            error = IncompleteSearchError(_describe(failures))
            error.failures = {
                _place(failure): from_code(failure.error, failure.message) for failure in failures
            }
            raise error


def _place(failure: SearchFailure) -> TopicPartition:
    return TopicPartition(failure.topic, failure.partition)


def _identity(failure: SearchFailure) -> tuple[TopicPartition, bool]:
    return _place(failure), failure.permanent


def _describe(failures: tuple[SearchFailure, ...]) -> str:
    named = [str(failure) for failure in failures[:_FAILURES_NAMED_MAX]]
    if len(failures) > len(named):
        named.append(f"and {len(failures) - len(named)} more")
    partitions = counted(len(set(map(_place, failures))), "partition")
    return f"{partitions} could not be searched completely: {'; '.join(named)}"
