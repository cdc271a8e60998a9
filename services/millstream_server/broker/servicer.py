"""The handlers and rows of `BrokerService`.

The two hot streams avoid the generated messages: `Produce` requests keep their batches as bytes
(``RawProduceRequest``), and `Fetch` responses are already encoded.
"""

from collections.abc import AsyncIterator
from typing import Any

from google.protobuf.message import DecodeError

from millstream.record.wire import RawProduceRequest
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.admin.log_dirs import describe_log_dirs
from millstream_server.broker.admin.offsets import Offsets
from millstream_server.broker.fetch.fetch_stream import FetchStream
from millstream_server.broker.fetch.subscribe_handler import SubscribeHandler
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.produce_stream import ProduceStream
from millstream_server.broker.produce.publish_handler import PublishHandler
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.resources.open_streams import OpenStreams
from millstream_server.runtime.rpc.access import (
    CLUSTER,
    Operation,
    Resource,
    always,
    one_transactional_id,
    topics,
)
from millstream_server.runtime.rpc.account import WRITING
from millstream_server.runtime.rpc.audit import Audit, Names, listed
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, RequestStream, ServiceRows
from millstream_server.runtime.rpc.table import CallTable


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
        publish_handler: PublishHandler,
        subscribe_handler: SubscribeHandler,
        offsets: Offsets,
        streams: OpenStreams,
        path: str,
    ) -> None:
        self._replicas = replicas
        self._appender = appender
        self._publish_handler = publish_handler
        self._subscribe_handler = subscribe_handler
        self._offsets = offsets
        self._streams = streams
        self._path = path
        self._counters = replicas.context.counters

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(BROKER_SERVICE, self, self._counters)

    def end_streams(self) -> None:
        """End the open streams with NODE_SHUTTING_DOWN."""
        self._streams.end_all()

    async def produce(self, stream: RequestStream, caller: Caller) -> None:
        """Append the batches that a producer sends."""
        with self._streams.opened("produce"):
            await ProduceStream(self._appender, stream, caller).run()

    async def fetch(self, stream: RequestStream, caller: Caller) -> None:
        """Push batches to a consumer."""
        with self._streams.opened("fetch"):
            listener = caller.listener.name
            await FetchStream(self._replicas, stream, caller.access, caller.account, listener).run()

    async def subscribe(
        self, request: pb.SubscribeRequest, caller: Caller
    ) -> AsyncIterator[pb.SubscribeResponse]:
        """Yield the decoded records of a topic."""
        with self._streams.opened("subscribe"):
            async for response in self._subscribe_handler.subscribe(request, caller):
                yield response

    async def publish(self, request: pb.PublishRequest, caller: Caller) -> pb.PublishResponse:
        """Append plain records."""
        return await self._publish_handler.publish(request, caller)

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
        return await self._replicas.context.archiving.resume(request, caller)

    async def describe_log_dirs(
        self, request: pb.DescribeLogDirsRequest, caller: Caller
    ) -> pb.DescribeLogDirsResponse:
        """Return the disk usage of this broker's replicas."""
        return await describe_log_dirs(self._replicas, self._path, request, caller.access)


def _produced_topics(sized_request: tuple[int, Any]) -> list[Resource]:
    request = sized_request[1]
    written = topics(entry.topic_id for entry in request.partitions)
    return [*one_transactional_id(request), *written] if request.transactional_id else written


def _one_topic(request: pb.PublishRequest | pb.SubscribeRequest) -> list[Resource]:
    return topics([request.topic])


def _deleted_records(request: pb.DeleteRecordsRequest, names: Names) -> dict[str, Any]:
    deletions = (
        f"{entry.topic}-{entry.partition} "
        + (f"before {entry.before_offset}" if entry.HasField("before_offset") else "all")
        for entry in request.deletions
    )
    return {"partitions": listed(deletions)}


# Produce and Fetch have no ``api`` label, because their streams count each request themselves.
BROKER_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["BrokerService"],
    MethodRow(
        "Produce",
        BrokerServicer.produce,
        Operation.WRITE,
        _produced_topics,
        parse=parse_produce_request,
        denies_entries=True,
        quotas=(),  # the stream waits for its quotas itself, without a time limit
    ),
    MethodRow(
        "Fetch",
        BrokerServicer.fetch,
        Operation.READ,
        lambda request: topics(entry.topic_id for entry in request.positions),
        denies_entries=True,
    ),
    MethodRow(
        "Publish",
        BrokerServicer.publish,
        Operation.WRITE,
        _one_topic,
        api="publish",
        quotas=WRITING,
    ),
    MethodRow("Subscribe", BrokerServicer.subscribe, Operation.READ, _one_topic, api="subscribe"),
    MethodRow(
        "ListOffsets",
        BrokerServicer.list_offsets,
        Operation.DESCRIBE,
        lambda request: topics(entry.topic_id or entry.topic for entry in request.queries),
        api="list_offsets",
    ),
    MethodRow(
        "DeleteRecords",
        BrokerServicer.delete_records,
        Operation.DELETE,
        lambda request: topics(entry.topic for entry in request.deletions),
        audit=Audit(details=_deleted_records),
        api="delete_records",
    ),
    MethodRow(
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
    MethodRow(
        "DescribeLogDirs",
        BrokerServicer.describe_log_dirs,
        Operation.DESCRIBE,
        always(CLUSTER),
        api="describe_log_dirs",
    ),
)
