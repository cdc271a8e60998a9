"""Sends the requests of a coordinator's queues to the leaders of their partitions.

All requests for one leader share a stream. A cancelled request is only forgotten: the leader still
responds, at the latest when the request's wait has passed.
"""

import asyncio
from collections import deque
from contextvars import Context
from itertools import count
from typing import Any, NamedTuple

import grpc

from millstream_metadata.image import Image, PartitionState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_protocol.v1.queue_log_service_pb2_grpc import QueueLogServiceStub
from millstream_server.cluster.metadata_plane import MetadataPlane, Unsubscribe
from millstream_server.runtime.network.channels import Dial, NodeChannels
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.runtime.rpc.outlet import Outlet
from millstream_server.runtime.system.soon import Soon

# The time for a response, besides the wait of a scan. A read may need a download from the archive.
_READ_TIMEOUT_MS = 10_000
# A retry duplicates dead letters, so their timeout is longer than the leader's own timeouts.
_WRITE_TIMEOUT_MS = 60_000
# Requests share a message up to this size.
_SHARED_BYTES = 256 * 1024


class _Pending(NamedTuple):
    topic_id: bytes
    partition: int
    response: asyncio.Future[pb.QueueLogResponse]


class LeaderLogs:
    """Implements ``QueueLogs``."""

    def __init__(self, cluster: MetadataPlane, dial: Dial) -> None:
        self._cluster = cluster
        self._channels = NodeChannels(dial)
        self._streams: dict[int, _LeaderStream] = {}
        self._unsubscribe: Unsubscribe | None = None
        self._is_closed = False

    async def scan(self, request: pb.ScanQueueRequest) -> pb.ScanQueueResponse:
        """Read the records that a queue has not examined yet, or wait for them."""
        timeout_ms = request.wait_ms + _READ_TIMEOUT_MS
        return (await self._call(pb.QueueLogRequest(scan=request), request, timeout_ms)).scan

    async def look_up(self, request: pb.LookUpRecordsRequest) -> pb.LookUpRecordsResponse:
        """Read single records."""
        wrapped = pb.QueueLogRequest(look_up=request)
        return (await self._call(wrapped, request, _READ_TIMEOUT_MS)).look_up

    async def locate(self, request: pb.LocatePositionRequest) -> pb.LocatePositionResponse:
        """Find the offset of a position."""
        wrapped = pb.QueueLogRequest(locate=request)
        return (await self._call(wrapped, request, _READ_TIMEOUT_MS)).locate

    async def write_dead_letters(
        self, request: pb.WriteDeadLettersRequest
    ) -> pb.WriteDeadLettersResponse:
        """Copy records to a dead-letter topic."""
        wrapped = pb.QueueLogRequest(write_dead_letters=request)
        return (await self._call(wrapped, request, _WRITE_TIMEOUT_MS)).write_dead_letters

    async def report_finished(self, request: pb.ReportFinishedRequest) -> None:
        """Let retention delete the records that a queue has finished."""
        await self._call(pb.QueueLogRequest(report_finished=request), request, _READ_TIMEOUT_MS)

    async def close(self) -> None:
        """Close the connections. Pending and later requests fail."""
        self._is_closed = True
        if self._unsubscribe is not None:
            self._unsubscribe()
            self._unsubscribe = None
        streams, self._streams = list(self._streams.values()), {}
        for stream in streams:
            stream.close(_stopping())
        await asyncio.gather(*(stream.task for stream in streams), return_exceptions=True)
        await self._channels.close()

    async def _call(
        self, request: pb.QueueLogRequest, body: Any, timeout_ms: int
    ) -> pb.QueueLogResponse:
        if self._is_closed:
            raise _stopping()
        image = self._cluster.image
        state = _partition_state(image, body.topic_id, body.partition)
        request.leader_epoch = state.leader_epoch
        stream = self._stream_to(image, state.leader_id)
        response = await stream.call(request, body.topic_id, body.partition, timeout_ms)
        if response.HasField("error"):
            raise ServiceError(Reason.of_number(response.error.reason), response.error.message)
        return response

    def _stream_to(self, image: Image, node_id: int | None) -> "_LeaderStream":
        node = None if node_id is None else image.node(node_id)
        if node is None:
            raise ServiceError(
                Reason.LEADER_NOT_AVAILABLE, "the partition has no leader at the moment"
            )
        if self._unsubscribe is None:
            self._unsubscribe = self._cluster.subscribe(self._image_changed)
        stream = self._streams.get(node.node_id)
        if stream is None or stream.is_closed:
            channel = self._channels.to(node.node_id, node.address)
            stream = self._streams[node.node_id] = _LeaderStream(
                node.node_id, node.address, channel
            )
        return stream

    def _image_changed(self, _delta: object) -> None:
        for stream in self._streams.values():
            stream.check_leader(self._cluster.image)


class _LeaderStream:
    """One call to a leader. When it closes, its pending requests fail."""

    def __init__(self, node_id: int, address: str, channel: grpc.aio.Channel) -> None:
        self._node_id = node_id
        self._address = address
        self._loop = asyncio.get_running_loop()
        self._ids = count(1)
        self._pending: dict[int, _Pending] = {}
        self._unsent: deque[pb.QueueLogRequest] = deque()
        self._received_count = 0
        self._outlet: Outlet | None = None
        self.is_closed = False
        # The stream outlives the client's request that happens to open it.
        self.task = self._loop.create_task(
            self._run(channel), name=f"queues-read-node-{node_id}", context=Context()
        )

    async def call(
        self, request: pb.QueueLogRequest, topic_id: bytes, partition: int, timeout_ms: int
    ) -> pb.QueueLogResponse:
        """Send a request, and return its response. Raises ServiceError."""
        request.correlation_id = correlation_id = next(self._ids)
        pending = _Pending(topic_id, partition, self._loop.create_future())
        self._pending[correlation_id] = pending
        self._unsent.append(request)
        if self._outlet is not None:
            self._outlet.wake()
        received_count = self._received_count
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                return await pending.response
        except TimeoutError:
            error = ServiceError(Reason.TIMED_OUT, f"node {self._node_id} did not respond in time")
            if self._received_count == received_count:  # The whole stream is blocked.
                self.close(error)
            raise error from None
        finally:
            del self._pending[correlation_id]

    def check_leader(self, image: Image) -> None:
        """Fail the requests for the partitions that the node no longer leads. If it is frozen, they
        would otherwise wait for their timeouts, long after the failover."""
        node = image.node(self._node_id)
        if node is None or node.address != self._address:
            self.close(ServiceError(Reason.UNAVAILABLE, f"node {self._node_id} has left or moved"))
            return
        for pending in self._pending.values():
            state = image.partition(pending.topic_id, pending.partition)
            if state is None or state.leader_id != self._node_id:
                text = f"node {self._node_id} no longer leads the partition"
                _fail(pending, ServiceError(Reason.NOT_LEADER, text))

    def close(self, error: ServiceError) -> None:
        """Cancel the call, and fail the pending requests."""
        self.is_closed = True
        self.task.cancel()
        self._unsent.clear()
        for pending in self._pending.values():
            _fail(pending, error)

    async def _run(self, channel: grpc.aio.Channel) -> None:
        error = ServiceError(Reason.UNAVAILABLE, f"the stream to node {self._node_id} was closed")
        call: Any = None
        try:
            call = QueueLogServiceStub(channel).Exchange()
            await call.wait_for_connection()
            self._outlet = Outlet(call, Soon(), self._next_message)
            async with self._outlet.open():
                await call.read_each(self._receive)
        except grpc.aio.AioRpcError as failure:
            error = error_of(failure)
        finally:
            if call is not None:
                call.cancel()
            self.close(error)

    def _next_message(self) -> pb.ExchangeRequest | None:
        requests = []
        size = 0
        while self._unsent and size < _SHARED_BYTES:
            request = self._unsent.popleft()
            if request.correlation_id in self._pending:
                requests.append(request)
                size += request.ByteSize()
        if self._unsent and self._outlet is not None:
            self._outlet.wake()
        return pb.ExchangeRequest(requests=requests) if requests else None

    def _receive(self, message: pb.ExchangeResponse) -> None:
        self._received_count += 1
        for response in message.responses:
            pending = self._pending.get(response.correlation_id)
            if pending is not None and not pending.response.done():
                pending.response.set_result(response)


def _fail(pending: _Pending, error: ServiceError) -> None:
    if not pending.response.done():
        failure = pb.QueueLogError(reason=error.reason.number, message=error.message)
        pending.response.set_result(pb.QueueLogResponse(error=failure))


def _partition_state(image: Image, topic_id: bytes, partition: int) -> PartitionState:
    state = image.partition(topic_id, partition)
    if state is not None:
        return state
    if topic_id in image.topics:
        raise ServiceError(Reason.UNKNOWN_PARTITION, f"the topic has no partition {partition}")
    raise ServiceError(Reason.UNKNOWN_TOPIC, f"there is no topic with id {topic_id.hex()}")


def _stopping() -> ServiceError:
    return ServiceError(Reason.NODE_SHUTTING_DOWN, "the coordinator is stopping")
