"""The handlers and rows of `SearchService` and `LokiQueryService`, and the rows of
`PartitionSearchService`."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from millstream.v1 import search_service_pb2 as search_pb
from millstream.v1.loki_query_service_pb2 import QueryLokiRequest, QueryLokiResponse
from millstream.v1.search_fields_pb2 import ListFieldsRequest
from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream.v1.search_traces_pb2 import GetTraceRequest
from millstream.v1.search_usage_pb2 import GetUsageRequest
from millstream_protocol.v1 import partition_search_service_pb2 as partition_search_pb
from millstream_server.broker.resources.open_streams import OpenStreams
from millstream_server.cluster.topic_scope import ENTRIES_MAX, names_topic
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    CLUSTER,
    Operation,
    Resource,
    always,
    topics,
)
from millstream_server.runtime.rpc.account import REQUESTS, SEARCH_TIME
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.search.broker.partition_search import PartitionSearch
from millstream_server.search.service import Searches


class SearchServicer:
    """Serves each search as a stream that ends when the broker stops."""

    def __init__(self, searches: Searches, streams: OpenStreams) -> None:
        self._searches = searches
        self._streams = streams

    def search(
        self, request: search_pb.SearchRequest, caller: Caller
    ) -> AsyncIterator[search_pb.SearchResponse]:
        """Yield the records that match a query."""
        responses = self._searches.search(request, caller)
        return self._search_stream(
            self._searches.with_policies(responses, request.topics, request.query, caller)
        )

    def list_fields(
        self, request: ListFieldsRequest, caller: Caller
    ) -> AsyncIterator[search_pb.ListFieldsResponse]:
        """Yield the fields of the records that match a query."""
        from millstream_server.search.list_fields import list_fields

        responses = list_fields(self._searches, request, caller)
        return self._search_stream(
            self._searches.with_policies(responses, request.topics, request.query, caller)
        )

    def list_patterns(
        self, request: ListPatternsRequest, caller: Caller
    ) -> AsyncIterator[search_pb.ListPatternsResponse]:
        """Yield the patterns of the records that match a query."""
        from millstream_server.search.list_patterns import list_patterns

        responses = list_patterns(self._searches, request, caller)
        return self._search_stream(
            self._searches.with_policies(responses, request.topics, request.query, caller)
        )

    def get_trace(
        self, request: GetTraceRequest, caller: Caller
    ) -> AsyncIterator[search_pb.GetTraceResponse]:
        """Yield the spans and lines of a trace or request, as a tree."""
        from millstream_server.search.traces.call import get_trace

        return self._search_stream(get_trace(self._searches, request, caller))

    def get_usage(
        self, request: GetUsageRequest, caller: Caller
    ) -> AsyncIterator[search_pb.GetUsageResponse]:
        """Yield the daily volume of each group of the records that match a query."""
        from millstream_server.search.usage.call import get_usage

        responses = get_usage(self._searches, request, caller)
        return self._search_stream(
            self._searches.with_policies(responses, request.topics, request.query, caller)
        )

    def query_loki(
        self, request: QueryLokiRequest, caller: Caller
    ) -> AsyncIterator[QueryLokiResponse]:
        """Yield the response to a request of Loki's query API."""
        from millstream_server.search.loki.call import query_loki

        return self._search_stream(query_loki(self._searches, request, caller))

    async def _search_stream[Response](
        self, responses: AsyncGenerator[Response]
    ) -> AsyncIterator[Response]:
        with self._streams.opened("search"):
            async with aclosing(responses):
                async for response in responses:
                    yield response


def _searched_topics(
    request: search_pb.SearchRequest
    | ListFieldsRequest
    | ListPatternsRequest
    | GetTraceRequest
    | GetUsageRequest,
) -> list[Resource]:
    if len(request.topics) > ENTRIES_MAX:  # The search rejects this without reading the entries.
        return [ANY_TOPIC]
    named = topics(entry for entry in request.topics if names_topic(entry))
    return named if all(map(names_topic, request.topics)) else [*named, ANY_TOPIC]


def _topics_of_trace(request: GetTraceRequest) -> list[Resource]:
    return _searched_topics(request) if request.topics else [ANY_TOPIC]


SEARCH_SERVICE = ServiceRows(
    search_pb.DESCRIPTOR.services_by_name["SearchService"],
    MethodRow(
        "Search",
        SearchServicer.search,
        Operation.READ,
        _searched_topics,
        api="search",
        quotas=(REQUESTS, SEARCH_TIME),
    ),
    MethodRow(
        "ListFields",
        SearchServicer.list_fields,
        Operation.READ,
        _searched_topics,
        api="search",
        quotas=(REQUESTS, SEARCH_TIME),
    ),
    MethodRow(
        "ListPatterns",
        SearchServicer.list_patterns,
        Operation.READ,
        _searched_topics,
        api="search",
        quotas=(REQUESTS, SEARCH_TIME),
    ),
    MethodRow(
        "GetTrace",
        SearchServicer.get_trace,
        Operation.READ,
        _topics_of_trace,
        api="search",
        quotas=(REQUESTS, SEARCH_TIME),
    ),
    MethodRow(
        "GetUsage",
        SearchServicer.get_usage,
        Operation.READ,
        _searched_topics,
        api="search",
        quotas=(REQUESTS, SEARCH_TIME),
    ),
)
PARTITION_SEARCH_SERVICE = ServiceRows(
    partition_search_pb.DESCRIPTOR.services_by_name["PartitionSearchService"],
    MethodRow(
        "GetLogRanges", PartitionSearch.get_log_ranges, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow("SearchSpan", PartitionSearch.search_span, Operation.CLUSTER_ACTION, always(CLUSTER)),
)
