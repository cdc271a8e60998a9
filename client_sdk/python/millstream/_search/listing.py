"""Runs the calls that summarize the lines of a search, such as ``ListFields``."""

from collections.abc import Callable
from contextlib import aclosing
from typing import Any

from google.protobuf.message import Message

from millstream._client.options import ClientOptions
from millstream._search.async_search import AsyncSearch
from millstream._search.results import SearchPage, SearchProgress
from millstream._search.state import SearchState
from millstream._search.stream import new_stream
from millstream._search.sync_search import Search
from millstream.v1 import search_service_pb2 as pb
from millstream.v1.search_fields_pb2 import ListFieldsRequest
from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream.v1.search_traces_pb2 import GetTraceRequest
from millstream.v1.search_usage_pb2 import GetUsageRequest

OnProgress = Callable[[SearchProgress], object] | None


class ListingSearch(SearchState):
    """One listing. It has no cursor, so it starts again if its broker fails."""

    def __init__(
        self,
        request: ListFieldsRequest | ListPatternsRequest | GetTraceRequest | GetUsageRequest,
        *,
        allow_partial: bool,
    ) -> None:
        super().__init__(pb.SearchRequest(), allow_partial=allow_partial)
        self._listing_request = request
        self._responses: list[Any] = []
        self.method = type(request).__name__.removesuffix("Request")
        self.response_type = getattr(pb, f"{self.method}Response")

    def begin_call(self) -> Message:
        """Return the request, and forget the responses of a call that failed."""
        self._responses = []
        return self._listing_request

    def take(self, response: Any) -> SearchPage:
        """Record a response, and return its progress as a page."""
        if any(field.name != "progress" for field, _ in response.ListFields()):
            self._responses.append(response)
        return super().take(pb.SearchResponse(progress=response.progress))

    def run(self, on_progress: OnProgress, settings: ClientOptions) -> list[Any]:
        """Return the responses that have more than progress. Raises MillstreamError."""
        with Search(new_stream(self, settings)) as search:
            for page in search.pages():
                if on_progress is not None:
                    on_progress(page.progress)
        return self._responses

    async def run_async(self, on_progress: OnProgress, settings: ClientOptions) -> list[Any]:
        """Like ``run``, but for asyncio."""
        async with aclosing(AsyncSearch(new_stream(self, settings)).pages()) as pages:
            async for page in pages:
                if on_progress is not None:
                    on_progress(page.progress)
        return self._responses
