"""The handlers and rows of `BrokerService` and `SearchService`.

The two hot streams avoid the generated messages: `Produce` requests keep their batches as bytes
(``RawProduceRequest``), and `Fetch` responses are already encoded.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, contextmanager
from typing import Any, TypeVar

from google.protobuf.message import DecodeError

from millstream.record.wire import RawProduceRequest
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import search_service_pb2 as search_pb
from millstream.v1.loki_query_service_pb2 import QueryLokiRequest, QueryLokiResponse
from millstream.v1.search_fields_pb2 import ListFieldsRequest
from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as partition_search_pb
from millstream_server.broker.admin.log_dirs import describe_log_dirs
from millstream_server.broker.admin.offsets import Offsets
from millstream_server.broker.admin.resuming import Resuming
from millstream_server.broker.fetch.fetch_stream import FetchStream
from millstream_server.broker.fetch.subscribing import Subscribing
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.produce_stream import ProduceStream
from millstream_server.broker.produce.publishing import Publishing
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    CLUSTER,
    Operation,
    Resource,
    always,
    one_transactional_id,
    topics,
)
from millstream_server.runtime.rpc.account import REQUESTS, SEARCH_TIME, WRITING
from millstream_server.runtime.rpc.audit import Audit, Names, listed
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import Row, Service, Stream
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.search.broker.partition_search import PartitionSearch
from millstream_server.search.loki.service import LOKI_QUERY_SERVICE
from millstream_server.search.scope import ENTRIES_MAX, names_topic
from millstream_server.search.service import Searches

_Response = TypeVar("_Response")


def parse_produce_request(data: bytes) -> tuple[int, Any]:
    """Return the size of a request and the ``RawProduceRequest``. Raises ServiceError."""
    try:
        return len(data), RawProduceRequest.FromString(data)
    except DecodeError:
        raise ServiceError(Reason.INVALID_REQUEST, "the message is not a ProduceRequest") from None


class BrokerServicer:
    """Passes each call to the part of the broker that serves it."""

    def __init__(
        self,
        replicas: Replicas,
        appender: Appender,
        publishing: Publishing,
        subscribing: Subscribing,
        searches: Searches,
        offsets: Offsets,
        resuming: Resuming,
        path: str,
    ) -> None:
        self._replicas = replicas
        self._appender = appender
        self._publishing = publishing
        self._subscribing = subscribing
        self._searches = searches
        self._offsets = offsets
        self._resuming = resuming
        self._path = path
        self._counters = replicas.context.counters
        # The tasks of the open streams, which are cancelled when the broker stops.
        self._streams: dict[asyncio.Task[Any], None] = {}
        self._stopping = False

    def register(self, table: CallTable) -> None:
        """Add the services to a table of calls."""
        table.add(BROKER_SERVICE, self, self._counters)
        table.add(SEARCH_SERVICE, self, self._counters)
        table.add(LOKI_QUERY_SERVICE, self, self._counters)
        table.add(PARTITION_SEARCH_SERVICE, self._searches.partitions)

    def end_streams(self) -> None:
        """End the open streams with NODE_SHUTTING_DOWN."""
        self._stopping = True
        for task in tuple(self._streams):
            task.cancel()

    async def produce(self, stream: Stream, caller: Caller) -> None:
        """Append the batches that a producer sends."""
        with self._open_stream("produce"):
            await ProduceStream(self._appender, stream, caller).run()

    async def fetch(self, stream: Stream, caller: Caller) -> None:
        """Push batches to a consumer."""
        with self._open_stream("fetch"):
            listener = caller.listener.name
            await FetchStream(self._replicas, stream, caller.access, caller.account, listener).run()

    async def subscribe(
        self, request: pb.SubscribeRequest, caller: Caller
    ) -> AsyncIterator[pb.SubscribeResponse]:
        """Yield the decoded records of a topic."""
        with self._open_stream("subscribe"):
            async for response in self._subscribing.subscribe(request, caller):
                yield response

    def search(
        self, request: search_pb.SearchRequest, caller: Caller
    ) -> AsyncIterator[search_pb.SearchResponse]:
        """Yield the records that match a query."""
        return self._search_stream(self._searches.search(request, caller))

    def list_fields(
        self, request: ListFieldsRequest, caller: Caller
    ) -> AsyncIterator[search_pb.ListFieldsResponse]:
        """Yield the fields of the records that match a query."""
        from millstream_server.search.fields.call import list_fields

        return self._search_stream(list_fields(self._searches, request, caller))

    def list_patterns(
        self, request: ListPatternsRequest, caller: Caller
    ) -> AsyncIterator[search_pb.ListPatternsResponse]:
        """Yield the patterns of the records that match a query."""
        from millstream_server.search.patterns.call import list_patterns

        return self._search_stream(list_patterns(self._searches, request, caller))

    def query_loki(
        self, request: QueryLokiRequest, caller: Caller
    ) -> AsyncIterator[QueryLokiResponse]:
        """Yield the response to a request of Loki's query API."""
        from millstream_server.search.loki.call import query_loki

        return self._search_stream(query_loki(self._searches, request, caller))

    async def publish(self, request: pb.PublishRequest, caller: Caller) -> pb.PublishResponse:
        """Append plain records."""
        return await self._publishing.publish(request, caller)

    async def list_offsets(
        self, request: pb.ListOffsetsRequest, caller: Caller
    ) -> pb.ListOffsetsResponse:
        """Look up offsets."""
        return await self._offsets.list_offsets(request, caller)

    async def delete_records(
        self, request: pb.DeleteRecordsRequest, caller: Caller
    ) -> pb.DeleteRecordsResponse:
        """Advance log start offsets."""
        return await self._offsets.delete_records(request, caller)

    async def resume_archiving(
        self, request: pb.ResumeArchivingRequest, caller: Caller
    ) -> pb.ResumeArchivingResponse:
        """Resume the stopped uploads of a partition."""
        return await self._resuming.resume(request, caller)

    async def describe_log_dirs(
        self, request: pb.DescribeLogDirsRequest, caller: Caller
    ) -> pb.DescribeLogDirsResponse:
        """Return the disk usage of this broker's replicas."""
        return await describe_log_dirs(self._replicas, self._path, request, caller.access)

    async def _search_stream(
        self, responses: AsyncGenerator[_Response, None]
    ) -> AsyncIterator[_Response]:
        with self._open_stream("search"):
            async with aclosing(responses):
                async for response in responses:
                    yield response

    @contextmanager
    def _open_stream(self, api: str) -> Iterator[None]:
        """Count an open stream, and turn its cancellation by ``end_streams`` into an error."""
        if self._stopping:
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping")
        task = asyncio.current_task()
        assert task is not None
        self._streams[task] = None
        self._counters.stream_opened(api)
        try:
            yield
        except asyncio.CancelledError:
            if not self._stopping:
                raise
            task.uncancel()
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping") from None
        finally:
            self._streams.pop(task, None)
            self._counters.stream_closed(api)


def _produced_topics(sized_request: tuple[int, Any]) -> list[Resource]:
    request = sized_request[1]
    written = topics(entry.topic_id for entry in request.partitions)
    return [*one_transactional_id(request), *written] if request.transactional_id else written


def _one_topic(request: pb.PublishRequest | pb.SubscribeRequest) -> list[Resource]:
    return topics([request.topic])


def _searched_topics(
    request: search_pb.SearchRequest | ListFieldsRequest | ListPatternsRequest,
) -> list[Resource]:
    if len(request.topics) > ENTRIES_MAX:  # The search rejects this without reading the entries.
        return [ANY_TOPIC]
    named = topics(entry for entry in request.topics if names_topic(entry))
    return named if all(map(names_topic, request.topics)) else [*named, ANY_TOPIC]


def _deleted_records(request: pb.DeleteRecordsRequest, names: Names) -> dict[str, Any]:
    deletions = (
        f"{entry.topic}-{entry.partition} "
        + (f"before {entry.before_offset}" if entry.HasField("before_offset") else "all")
        for entry in request.deletions
    )
    return {"partitions": listed(deletions)}


# Produce and Fetch have no ``api`` label, because their streams count each request themselves.
BROKER_SERVICE = Service(
    pb.DESCRIPTOR.services_by_name["BrokerService"],
    Row(
        "Produce",
        BrokerServicer.produce,
        Operation.WRITE,
        _produced_topics,
        parse=parse_produce_request,
        denies_entries=True,
        quotas=(),  # the stream waits for its quotas itself, without a time limit
    ),
    Row(
        "Fetch",
        BrokerServicer.fetch,
        Operation.READ,
        lambda request: topics(entry.topic_id for entry in request.positions),
        denies_entries=True,
    ),
    Row(
        "Publish",
        BrokerServicer.publish,
        Operation.WRITE,
        _one_topic,
        api="publish",
        quotas=WRITING,
    ),
    Row("Subscribe", BrokerServicer.subscribe, Operation.READ, _one_topic, api="subscribe"),
    Row(
        "ListOffsets",
        BrokerServicer.list_offsets,
        Operation.DESCRIBE,
        lambda request: topics(entry.topic_id or entry.topic for entry in request.queries),
        api="list_offsets",
    ),
    Row(
        "DeleteRecords",
        BrokerServicer.delete_records,
        Operation.DELETE,
        lambda request: topics(entry.topic for entry in request.deletions),
        audit=Audit(details=_deleted_records),
        api="delete_records",
    ),
    Row(
        "ResumeArchiving",
        BrokerServicer.resume_archiving,
        Operation.DELETE,
        lambda request: [*topics([request.topic]), *([CLUSTER] if request.archive_is_lost else [])],
        audit=Audit(
            details=lambda request, names: {
                "partition": request.partition,
                "archive_is_lost": request.archive_is_lost,
            }
        ),
    ),
    Row(
        "DescribeLogDirs",
        BrokerServicer.describe_log_dirs,
        Operation.DESCRIBE,
        always(CLUSTER),
        api="describe_log_dirs",
    ),
)
SEARCH_SERVICE = Service(
    search_pb.DESCRIPTOR.services_by_name["SearchService"],
    Row(
        "Search",
        BrokerServicer.search,
        Operation.READ,
        _searched_topics,
        api="search",
        quotas=(REQUESTS, SEARCH_TIME),
    ),
    Row(
        "ListFields",
        BrokerServicer.list_fields,
        Operation.READ,
        _searched_topics,
        api="search",
        quotas=(REQUESTS, SEARCH_TIME),
    ),
    Row(
        "ListPatterns",
        BrokerServicer.list_patterns,
        Operation.READ,
        _searched_topics,
        api="search",
        quotas=(REQUESTS, SEARCH_TIME),
    ),
)
PARTITION_SEARCH_SERVICE = Service(
    partition_search_pb.DESCRIPTOR.services_by_name["PartitionSearchService"],
    Row("GetLogRanges", PartitionSearch.get_log_ranges, Operation.CLUSTER_ACTION, always(CLUSTER)),
    Row("SearchSpan", PartitionSearch.search_span, Operation.CLUSTER_ACTION, always(CLUSTER)),
)
