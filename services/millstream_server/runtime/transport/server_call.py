"""The server side of one call: runs the handler and serves as its context."""

import asyncio
import contextlib
import enum
import inspect
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from types import CoroutineType
from typing import Any, NoReturn, Protocol, cast

import grpc

from millstream.transport.header_fields import Fields, metadata_fields, metadata_of
from millstream.transport.messages import MessageFault
from millstream.transport.stream import Handle, Stream
from millstream.transport.tracebacks import without_tracebacks
from millstream_server.runtime.transport.client_tasks import (
    current_share,
    start_client_task,
    time_is_up,
    yield_time_slice,
)
from millstream_server.runtime.transport.time_budget import Share

_log = logging.getLogger(__name__)
_S = grpc.StatusCode
_CODES = {code.value[0]: code for code in grpc.StatusCode}
# How long the status is delayed while the client's first message has not arrived.
_FIRST_MESSAGE_S = 1.0
# A call that begins needs the rest of its timeout, because it may wait again on the node that it is
# forwarded to.
_WAIT_PART_MAX = 0.5
_OVERLOADED = "the server is overloaded and did not begin the call: try again later"

Handler = Any
FindHandler = Callable[[str, Any], Handler | None]


class Priority(enum.Enum):
    """How a call is served while the server is behind: see ``time_budget``."""

    #: The time budget does not apply.
    UNLIMITED = enum.auto()
    URGENT = enum.auto()
    ORDINARY = enum.auto()
    #: Ordinary, but in the share of the client that the call names: see ``forwarding``.
    FORWARDED = enum.auto()


PriorityOf = Callable[["ServerCall[Any]"], Priority]


class CallStream(Protocol):
    """The messages of a call."""

    async def wait(self) -> None:
        """Wait until a message is available or the stream has ended."""

    async def receive(self) -> object:
        """Return the next message in a form that the handler accepts, usually as bytes, or None at
        the end of the stream. Raises MessageFault."""

    async def send(self, message: bytes) -> None:
        """Send a message, and wait while too much data is queued."""


class CallConnection[StreamType: CallStream](Protocol):
    """The interface that a call needs from its connection."""

    loop: asyncio.AbstractEventLoop

    @property
    def peer(self) -> str:
        """The peer's address, as a gRPC peer string."""

    @property
    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        """The names in the peer's certificate."""

    def send_headers(self, stream: StreamType, metadata: Fields) -> None:
        """Send the response headers, which precede the first message."""

    def send_status(
        self,
        stream: StreamType,
        code: grpc.StatusCode,
        details: str,
        metadata: Fields,
        trailers_only: bool,
    ) -> None:
        """End the stream with a status. ``trailers_only`` is True if no headers were sent."""

    def call_ended(self, call: "ServerCall[StreamType]") -> None:
        """The handler has returned, and the status is sent."""


class ServerCall[StreamType: CallStream](grpc.aio.ServicerContext[Any, Any]):
    """One call on the server. Implements ``grpc.aio.ServicerContext``."""

    def __init__(
        self,
        connection: CallConnection[StreamType],
        method: str,
        fields: Fields,
        timeout_s: float | None,
    ) -> None:
        self.stream: StreamType
        self.method = method
        self.task: asyncio.Task[None] | None = None
        self._connection = connection
        self._metadata = metadata_of(fields)
        self._handler: Handler = None
        self._first_metadata: Fields = []
        self._headers_sent = False
        # True once the handler has read something.
        self._received = False
        self._code: grpc.StatusCode = _S.OK
        self._details = ""
        self._trailing: Any = ()
        self._aborted: grpc.aio.AbortError | None = None
        # True once the status has been sent or the client is gone.
        self._finished = False
        self._cancelled = False
        self._callbacks: list[Callable[[Any], None]] = []
        self._deadline_s: float | None = None
        self._timeout_s = timeout_s
        self._timer: asyncio.TimerHandle | None = None
        if timeout_s is not None:
            self._deadline_s = connection.loop.time() + timeout_s
            self._timer = connection.loop.call_later(timeout_s, self._deadline_passed)

    def start(self, find_handler: FindHandler, share: Share | None, sent_s: float) -> None:
        """Find the handler and run it, within a share of the time budget if one is given.
        ``sent_s`` is the earliest time at which the call may have reached this machine."""
        if share is None:
            self.task = self._connection.loop.create_task(self._serve(find_handler))
        else:
            self.task = start_client_task(share, self._serve_in_time(find_handler, share, sent_s))
        # A callback is used because a task that is cancelled before its first step never runs its
        # code.
        self.task.add_done_callback(self._handler_ended)

    async def run(self, find_handler: FindHandler) -> None:
        """Like ``start``, but in the calling client task, which must have no further work."""
        share = current_share()
        assert share is not None
        self.task = asyncio.current_task(self._connection.loop)
        try:
            if share.budget.behind:
                sent_s = self._connection.loop.time()
                await yield_time_slice(new=True)
                await self._serve_in_time(find_handler, share, sent_s)
            else:
                await self._serve(find_handler)
        finally:
            self.task = None
            self._connection.call_ended(self)

    def abandon(self) -> None:
        """End the call without a status. The caller then cancels its task."""
        self._cancelled = True
        self._end()

    def _handler_ended(self, _: object) -> None:
        self._connection.call_ended(self)

    # From the stream

    def stream_lost(self, code: int | None, reason: str) -> None:
        """Cancel the handler, because the client has cancelled the call or is gone."""
        self.abandon()
        if self.task is not None:
            self.task.cancel()

    def message_refused(self, fault: MessageFault) -> None:
        """Fail the call with the status of the fault."""
        self._refuse(fault.code, str(fault))

    def data_ended(self) -> None:
        """Do nothing, because this is the normal end of the requests."""

    def _deadline_passed(self) -> None:
        self._refuse(_S.DEADLINE_EXCEEDED, "Deadline Exceeded")

    def _refuse(self, code: grpc.StatusCode, details: str) -> None:
        """Fail the call with this status, and cancel its handler."""
        if not self._finished:
            self._cancelled = True
            self._send_status(code, details)
            if self.task is not None:
                self.task.cancel()

    # The handler

    async def _serve_in_time(self, find_handler: FindHandler, share: Share, sent_s: float) -> None:
        """Run the handler, unless the call has spent half of its timeout waiting for the server.
        Such a call might take effect after its client has timed out, and the retry would then take
        effect a second time."""
        waited_s = self._connection.loop.time() - sent_s if share.budget.behind else 0.0
        if self._timeout_s is not None and waited_s > _WAIT_PART_MAX * self._timeout_s:
            self._send_status(_S.UNAVAILABLE, _OVERLOADED)
        else:
            await self._serve(find_handler)

    async def _serve(self, find_handler: FindHandler) -> None:
        try:
            self._handler = find_handler(self.method, self._metadata)
            if self._handler is None:
                self._code, self._details = _S.UNIMPLEMENTED, "Method not found!"
            else:
                await self._run()
            if not self._received:
                await self._let_client_begin()
            self._send_status(self._code, self._details)
        except asyncio.CancelledError as cancelled:
            without_tracebacks(cancelled)
            self._send_status(_S.CANCELLED, "the call was cancelled")
        except Exception as error:  # noqa: BLE001 - reported to the client, as in grpcio
            try:
                await self._handler_failed(error)
            finally:
                without_tracebacks(error)

    async def _let_client_begin(self) -> None:
        """Wait for the client's first message. grpcio's clients report an internal error if the
        status arrives before they have sent it."""
        if not self._finished:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_FIRST_MESSAGE_S):
                    await self.stream.wait()

    async def _handler_failed(self, error: Exception) -> None:
        if not self._received:
            await self._let_client_begin()
        if self._finished:
            return
        if error is self._aborted:
            self._send_status(self._code, self._details)
            return
        code = _S.UNKNOWN if self._code is _S.OK else self._code
        _log.error("%s failed", self.method, exc_info=error)
        self._send_status(code, f"Unexpected {type(error)}: {error}")

    async def _run(self) -> None:
        handler = self._handler
        request: Any
        if handler.request_streaming:
            request = self._requests()
        else:
            request = await self.read()
            if request is grpc.aio.EOF:
                self._code, self._details = _S.INTERNAL, "the call ended without a request"
                return
        behaviour = (
            handler.unary_unary
            or handler.unary_stream
            or handler.stream_unary
            or handler.stream_stream
        )
        result = behaviour(request, self)
        if type(result) is CoroutineType:  # the usual case, which `inspect` is slow to recognize
            response = await result
        elif inspect.isasyncgen(result):
            async for response in result:
                await self.write(response)
            return
        else:
            response = await result if inspect.isawaitable(result) else result
        if not handler.response_streaming and self._code is _S.OK:
            await self.write(response)

    async def _requests(self) -> AsyncIterator[Any]:
        while (request := await self.read()) is not grpc.aio.EOF:
            yield request

    # The context

    async def read(self) -> Any:
        """Return the next request, or ``grpc.aio.EOF`` after the last one."""
        if self._received and time_is_up():
            await yield_time_slice()
        try:
            data = await self.stream.receive()
        except MessageFault as fault:
            self._received = True
            await self.abort(fault.code, str(fault))
        self._received = True
        if data is None:
            return grpc.aio.EOF
        deserialize = self._handler.request_deserializer
        return deserialize(data) if deserialize is not None else data

    async def read_each(self: "ServerCall[Stream]", handle: Handle) -> bool:
        """Pass each request to ``handle``, usually within the callback that receives it. Returns
        True as soon as ``handle`` does, and False after the last request."""
        parse = self._handler.request_deserializer or bytes
        while not self._received or not await self.stream.pass_on(parse, handle):
            request = await self.read()
            if request is grpc.aio.EOF:
                return False
            if handle(request):
                break
        return True

    def write_now(self: "ServerCall[Stream]", message: Any) -> bool:
        """Send a response without waiting. Returns False if the caller must send no more until
        ``when_drained``. A response for a finished call is dropped."""
        if self._finished:
            return False
        if not self._headers_sent:
            self._send_headers()
        serialize = self._handler.response_serializer
        return self.stream.send_now(serialize(message) if serialize is not None else message)

    def when_drained(self: "ServerCall[Stream]", callback: Callable[[], None]) -> None:
        """Call ``callback`` when more responses may be sent."""
        self.stream.when_drained(callback)

    async def write(self, message: Any) -> None:
        """Send a response, and wait while too much data is queued."""
        if self._aborted is not None:
            raise self._aborted
        if self._finished:
            raise grpc.aio.UsageError("RPC already finished.")
        serialize = self._handler.response_serializer
        data = serialize(message) if serialize is not None else message
        if not self._headers_sent:
            self._send_headers()
        await self.stream.send(data)
        if self._handler.response_streaming and time_is_up():
            await yield_time_slice()

    async def send_initial_metadata(self, initial_metadata: Any) -> None:
        """Send the response headers. Raises UsageError if they were sent already."""
        if self._headers_sent:
            raise grpc.aio.UsageError("Send initial metadata failed: already sent")
        if self._finished:
            raise grpc.aio.UsageError("RPC already finished.")
        self._first_metadata = metadata_fields(tuple(initial_metadata))
        self._send_headers()

    def _send_headers(self) -> None:
        self._headers_sent = True
        self._connection.send_headers(self.stream, self._first_metadata)

    def _send_status(self, code: grpc.StatusCode, details: str) -> None:
        if self._finished:
            return
        try:
            trailing = metadata_fields(tuple(self._trailing)) if self._trailing else []
        except ValueError as error:
            code, details, trailing = _S.INTERNAL, str(error), []
        self._code, self._details = code, details
        self._end()
        self._connection.send_status(self.stream, code, details, trailing, not self._headers_sent)

    def _end(self) -> None:
        self._finished = True
        if self._timer is not None:
            self._timer.cancel()
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback(self)

    async def abort(
        self, code: grpc.StatusCode, details: str = "", trailing_metadata: Any = ()
    ) -> NoReturn:
        """Set the status of the call, and raise AbortError to leave the handler."""
        if self._aborted is not None:
            raise grpc.aio.UsageError("Abort already called!")
        if code is _S.OK:
            _log.error("abort() called with StatusCode.OK")
            code, details = _S.UNKNOWN, ""
        self._code, self._details = code, details
        if trailing_metadata:
            self._trailing = trailing_metadata
        self._aborted = grpc.aio.AbortError("Locally aborted.")
        raise self._aborted

    async def abort_with_status(self, status: grpc.Status) -> NoReturn:
        """Like ``abort``, with the parts of a ``grpc.Status``."""
        await self.abort(status.code, status.details, status.trailing_metadata)

    def set_trailing_metadata(self, trailing_metadata: Any) -> None:
        """Set the metadata that is sent with the status."""
        self._trailing = tuple(trailing_metadata)

    def trailing_metadata(self) -> Any:
        """Return the metadata that will be sent with the status."""
        return self._trailing

    def invocation_metadata(self) -> Any:
        """Return the metadata that the client has sent."""
        return self._metadata

    def set_code(self, code: grpc.StatusCode) -> None:
        """Set the status code with which the call will end."""
        self._code = _CODES.get(cast("Any", code), code)

    def set_details(self, details: str) -> None:
        """Set the message of the call's status."""
        self._details = details

    def code(self) -> grpc.StatusCode:
        """Return the status code that has been set."""
        return self._code

    def details(self) -> str:
        """Return the status message that has been set."""
        return self._details

    def set_compression(self, compression: grpc.Compression) -> None:
        """Do nothing. Responses are not compressed, because their records already are."""

    def disable_next_message_compression(self) -> None:
        """Do nothing, because responses are never compressed."""

    def peer(self) -> str:
        """Return the client's address, as a gRPC peer string."""
        return self._connection.peer

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        """Return the names in the client's certificate."""
        return self._connection.auth_context

    def peer_identity_key(self) -> str | None:
        """Return the key in ``auth_context`` that identifies the client, or None without a
        certificate."""
        context = self._connection.auth_context
        for key in ("x509_subject_alternative_name", "x509_common_name"):
            if context.get(key):
                return key
        return None

    def peer_identities(self) -> Iterable[bytes] | None:
        """Return the alternative names in the client's certificate, or else its common name."""
        key = self.peer_identity_key()
        return None if key is None else self._connection.auth_context[key]

    def time_remaining(self) -> float | None:  # type: ignore[override] # as grpc.aio does
        """Return the seconds until the deadline, or None if the call has none."""
        if self._deadline_s is None:
            return None
        return max(0.0, self._deadline_s - self._connection.loop.time())

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        """Add a function to call when the call has ended."""
        self._callbacks.append(callback)

    def cancelled(self) -> bool:
        """Return True if the call was cancelled."""
        return self._cancelled

    def done(self) -> bool:
        """Return True if the call has ended."""
        return self._finished
