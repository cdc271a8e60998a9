"""The handler and the row of `QueueLogService`, which carries a coordinator's requests."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.resources.open_streams import OpenStreams
from millstream_server.queues.broker.dead_letters import DeadLetterWriter
from millstream_server.queues.broker.reads import QueueReads
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.outlet import Outlet
from millstream_server.runtime.rpc.rows import MethodRow, RequestStream, ServiceRows
from millstream_server.runtime.system.soon import Soon

_log = structlog.get_logger()
# Responses share a message up to this size.
_SHARED_BYTES = 256 * 1024
# The most requests of one stream that are in progress. More fail with THROTTLED.
_REQUESTS_MAX = 100_000

_Serve = Callable[[pb.QueueLogRequest, Caller], Awaitable[pb.QueueLogResponse]]


class QueueLogServicer:
    """Passes each request of a coordinator to the code that serves it."""

    def __init__(
        self,
        replicas: Replicas,
        reads: QueueReads,
        dead_letters: DeadLetterWriter,
        streams: OpenStreams,
    ) -> None:
        self._replicas = replicas
        self._reads = reads
        self._dead_letters = dead_letters
        self._streams = streams

    async def exchange(self, stream: RequestStream, caller: Caller) -> None:
        """Serve the requests of a stream until it closes, which cancels those in progress."""
        with self._streams.opened("queue_log"):
            await _Exchange(stream, caller, self._serve, self._replicas.context.soon).run()

    async def _serve(self, request: pb.QueueLogRequest, caller: Caller) -> pb.QueueLogResponse:
        kind = request.WhichOneof("kind")
        if kind is None:
            raise ServiceError(Reason.UNSUPPORTED, "the leader does not know this kind of request")
        body = getattr(request, kind)
        state = self._replicas.find(body.topic_id, body.partition).state
        state.check_epoch(max(request.leader_epoch, state.leader_epoch))
        if kind == "scan":
            return pb.QueueLogResponse(scan=await self._reads.scan(body))
        if kind == "look_up":
            return pb.QueueLogResponse(look_up=await self._reads.look_up(body))
        if kind == "locate":
            return pb.QueueLogResponse(locate=await self._reads.locate(body))
        if kind == "report_finished":
            return pb.QueueLogResponse(report_finished=self._reads.note_finished(body))
        return pb.QueueLogResponse(write_dead_letters=await self._dead_letters.write(body, caller))


class _Exchange:
    """One stream. Each request runs as a task, and its response is sent as soon as it is ready."""

    def __init__(self, stream: RequestStream, caller: Caller, serve: _Serve, soon: Soon) -> None:
        self._stream = stream
        self._caller = caller
        self._serve = serve
        self._loop = asyncio.get_running_loop()
        self._outlet = Outlet(stream, soon, self._next_message)
        # A dictionary, so that the tasks are cancelled in a reproducible order.
        self._tasks: dict[asyncio.Task[None], None] = {}
        # Each response is encoded as a message of its own. Joined, they are one message with all.
        self._unsent: deque[bytes] = deque()

    async def run(self) -> None:
        try:
            async with self._outlet.open():
                await self._stream.read_each(self._start)
        finally:
            for task in self._tasks:
                task.cancel()

    def _start(self, message: pb.ExchangeRequest) -> None:
        for request in message.requests:
            if len(self._tasks) + len(self._unsent) >= _REQUESTS_MAX:
                text = f"the leader already has {_REQUESTS_MAX} requests of this coordinator"
                self._send(request, _failure(Reason.THROTTLED, text))
                continue
            task = self._loop.create_task(self._respond(request))
            self._tasks[task] = None
            task.add_done_callback(self._tasks.pop)

    async def _respond(self, request: pb.QueueLogRequest) -> None:
        try:
            response = await self._serve(request, self._caller)
        except ServiceError as error:
            response = _failure(error.reason, error.message)
        except Exception:  # noqa: BLE001 - the other requests of the stream must outlive a bug
            _log.exception("a request of a queue failed", kind=request.WhichOneof("kind"))
            response = _failure(Reason.INTERNAL, "an internal error occurred; see the leader's log")
        self._send(request, response)

    def _send(self, request: pb.QueueLogRequest, response: pb.QueueLogResponse) -> None:
        response.correlation_id = request.correlation_id
        encoded = pb.ExchangeResponse(responses=[response]).SerializeToString()
        if len(encoded) > MESSAGE_BYTES_MAX:  # It would close the stream of all other queues.
            text = f"a record takes {len(encoded)} bytes, which do not fit into a message"
            self._send(request, _failure(Reason.RECORD_TOO_LARGE, text))
            return
        self._unsent.append(encoded)
        self._outlet.wake()

    def _next_message(self) -> bytes | None:
        unsent = self._unsent
        parts: list[bytes] = []
        size = 0
        while unsent and (not parts or size + len(unsent[0]) <= _SHARED_BYTES):
            parts.append(unsent.popleft())
            size += len(parts[-1])
        if unsent:
            self._outlet.wake()
        return b"".join(parts) or None


def _failure(reason: Reason, message: str) -> pb.QueueLogResponse:
    return pb.QueueLogResponse(error=pb.QueueLogError(reason=reason.number, message=message))


QUEUE_LOG_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["QueueLogService"],
    MethodRow("Exchange", QueueLogServicer.exchange, Operation.CLUSTER_ACTION, always(CLUSTER)),
)
