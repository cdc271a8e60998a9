"""The client side of a call. One class implements all four kinds of ``grpc.aio`` calls.

It keeps the details of grpcio's behaviour: cancelling a read or a write cancels the call, reading
after an error raises that error, and writing to a finished call raises InvalidStateError.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Generator
from typing import Any, Protocol

import grpc

from millstream._loggers import get_logger
from millstream.transport.client_connection import ClientConnection
from millstream.transport.frames import ErrorCode
from millstream.transport.header_fields import (
    Fields,
    encode_secret,
    metadata_of,
    read_status,
    timeout_field,
)
from millstream.transport.messages import MessageFault
from millstream.transport.stream import Handle, Stream

_log = get_logger(__name__)
_S = grpc.StatusCode
_EOF = grpc.aio.EOF
# The status of a call whose stream the server has reset (gRPC over HTTP/2, "Errors").
_CODE_BY_RESET = {
    # The specification says INTERNAL, but nginx sends this code when it loses its broker.
    ErrorCode.INTERNAL_ERROR: _S.UNAVAILABLE,
    ErrorCode.REFUSED_STREAM: _S.UNAVAILABLE,
    ErrorCode.CANCEL: _S.CANCELLED,
    ErrorCode.ENHANCE_YOUR_CALM: _S.RESOURCE_EXHAUSTED,
    ErrorCode.INADEQUATE_SECURITY: _S.PERMISSION_DENIED,
}
# uvloop's clock counts whole milliseconds, so a deadline that has passed can seem to be ahead.
_CLOCK_ERROR_S = 0.002


#: Receives the server's status, or OK for the headers of a response. Returns more trailers.
OnResponse = Callable[[grpc.StatusCode, str], Fields]


class CallChannel(Protocol):
    """The interface that a call needs from its channel."""

    def begin(self, call: "ClientCall") -> None:
        """Connect the call as soon as there is a connection."""

    def ended(self, call: "ClientCall") -> None:
        """Remove a call that has finished."""


class ClientCall:
    """A call that a channel has created. Implements ``grpc.aio.Call`` and its subclasses."""

    def __init__(
        self,
        channel: CallChannel,
        block: bytes,
        request: Any,
        serialize: Callable[[Any], bytes] | None,
        deserialize: Callable[[bytes], Any] | None,
        *,
        streams_requests: bool,
        timeout_s: float | None,
        wait_for_ready: bool,
        send_bytes_max: int = 0,
    ) -> None:
        """``block`` holds the encoded headers, except for the timeout. A ``send_bytes_max`` of 0
        means no limit."""
        self._send_bytes_max = send_bytes_max
        self.wait_for_ready = wait_for_ready
        self._channel = channel
        self._block = block
        self._serialize, self._deserialize = serialize, deserialize
        self._loop = asyncio.get_running_loop()
        self._connection: ClientConnection | None = None
        self._stream: Stream | None = None
        # The single request of the call, kept until there is a connection.
        self._request: bytes | None = None
        self._half_closed = False
        self._initial: Fields | None = None
        self._status: tuple[grpc.StatusCode, str, Fields] | None = None
        self._cancelled_here = False
        # These flags are set when the call has a stream, when the headers have arrived, and when
        # the call has finished. Finishing the call sets all three.
        self._begun = _Flag(self._loop)
        self._headers_arrived = _Flag(self._loop)
        self._ended = _Flag(self._loop)
        self._callbacks: list[Callable[[Any], None]] = []
        self._on_response: OnResponse | None = None
        self._feeding: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._deadline_s: float | None = None
        if timeout_s is not None:
            self._deadline_s = self._loop.time() + timeout_s
            self._timer = self._loop.call_later(max(0.0, timeout_s), self._deadline_passed)
        if not streams_requests:
            self._request = self._encode(request)
            self._half_closed = True
        if self._status is None:  # else the request is too large
            channel.begin(self)
        if streams_requests and request is not None:
            self._feeding = self._loop.create_task(self._feed(request))

    # From the channel and the connection

    def authorize(self, header: str, on_response: OnResponse) -> None:
        """Set the ``authorization`` header, unless it is empty, before the call is connected."""
        if header:
            self._block += encode_secret(b"authorization", header.encode())
        self._on_response = on_response

    def connected(self, connection: ClientConnection) -> None:
        """Open the call's stream on a connection, and send the request if there is one."""
        block = self._block
        if self._deadline_s is not None:
            left_s = self._deadline_s - self._loop.time()
            block += _timeout_block(timeout_field(left_s))
        self._connection = connection
        self._stream = stream = connection.open(self, block)
        if self._request is not None:
            connection.outbox.message(stream.outbox, self._request)
            self._request = None
        if self._half_closed:
            stream.finish()
        self._begun.set()

    def headers_received(self, fields: Fields, end_stream: bool) -> None:
        """Handle the response's headers, or its trailers if they end the stream."""
        if end_stream:
            if self._initial is None:
                self._initial = []
            code, details = read_status(fields)
            self._end(code, details, fields + self._responded(code, details))
        elif self._initial is None:
            found = dict(fields)
            if found.get(b":status") != b"200":
                code, details = read_status(fields)
                self._abort(code, details, self._responded(code, details))
                return
            self._responded(_S.OK, "")
            self._initial = fields
            self._headers_arrived.set()

    def _responded(self, code: grpc.StatusCode, details: str) -> Fields:
        return [] if self._on_response is None else self._on_response(code, details)

    def stream_lost(self, code: int | None, reason: str) -> None:
        """Fail the call, because its stream was reset or its connection was lost."""
        if code is None:
            self._end(_S.UNAVAILABLE, reason, [])
        else:
            known = code in ErrorCode.__members__.values()
            status = _CODE_BY_RESET.get(ErrorCode(code), _S.INTERNAL) if known else _S.INTERNAL
            left_s = self.time_remaining()
            if status is _S.CANCELLED and left_s is not None and left_s < _CLOCK_ERROR_S:
                status = _S.DEADLINE_EXCEEDED  # the server noticed it first
            self._end(status, f"{reason} (HTTP/2 error {code})", [])

    def message_refused(self, fault: MessageFault) -> None:
        """Fail the call, because a response was invalid or too large."""
        self._abort(fault.code, str(fault))

    def data_ended(self) -> None:
        """Handle a stream that ended without trailers, and therefore without a status."""
        self.headers_received([], end_stream=True)

    def fail(self, code: grpc.StatusCode, details: str, trailing: Fields | None = None) -> None:
        """Fail the call locally with this status."""
        self._abort(code, details, trailing)

    def _deadline_passed(self) -> None:
        self._abort(_S.DEADLINE_EXCEEDED, "Deadline Exceeded")

    def _abort(self, code: grpc.StatusCode, details: str, trailing: Fields | None = None) -> None:
        if self._status is None:
            if self._connection is not None and self._stream is not None:
                self._connection.abort_stream(self._stream, ErrorCode.CANCEL)
            self._end(code, details, trailing or [])

    def _end(self, code: grpc.StatusCode, details: str, trailing: Fields) -> None:
        if self._status is not None:
            return
        self._status = (code, details, trailing)
        if self._timer is not None:
            self._timer.cancel()
        if self._feeding is not None and code is not _S.OK:
            self._feeding.cancel()
        if self._stream is not None and self._connection is not None:
            if self._stream.outbox.parts:  # the server reads no more requests
                self._connection.abort_stream(self._stream, ErrorCode.CANCEL)
            elif not self._half_closed:
                self._stream.finish()
        self._half_closed = True
        self._channel.ended(self)
        for flag in (self._begun, self._headers_arrived, self._ended):
            flag.set()
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback(self)

    # ``grpc.aio.Call``

    def cancel(self) -> bool:
        """Cancel the call. Returns False if it has already finished."""
        if self._status is not None:
            return False
        self._cancelled_here = True
        self._abort(_S.CANCELLED, "Locally cancelled by application!")
        return True

    def cancelled(self) -> bool:
        """Return True if the call has finished with the status CANCELLED."""
        return self._status is not None and self._status[0] is _S.CANCELLED

    def done(self) -> bool:
        """Return True if the call has finished."""
        return self._status is not None

    def time_remaining(self) -> float | None:
        """Return the seconds until the deadline, or None without a deadline."""
        if self._deadline_s is None:
            return None
        return max(0.0, self._deadline_s - self._loop.time())

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        """Call ``callback`` with this call when it finishes, or now if it has finished."""
        if self._status is not None:
            callback(self)
        else:
            self._callbacks.append(callback)

    async def initial_metadata(self) -> grpc.aio.Metadata:
        """Wait for the response's headers, and return their metadata."""
        await self._headers_arrived.wait()
        return grpc.aio.Metadata(*metadata_of(self._initial or []))

    async def trailing_metadata(self) -> grpc.aio.Metadata:
        """Wait until the call finishes, and return the metadata of its trailers."""
        return grpc.aio.Metadata(*metadata_of((await self._final())[2]))

    async def code(self) -> grpc.StatusCode:
        """Wait until the call finishes, and return its status code."""
        return (await self._final())[0]

    async def details(self) -> str:
        """Wait until the call finishes, and return its status message."""
        return (await self._final())[1]

    async def debug_error_string(self) -> str:
        """Return the same text as ``details``."""
        return (await self._final())[1]

    async def wait_for_connection(self) -> None:
        """Wait until the call has begun, and raise its error if it has failed."""
        await self._begun.wait()
        self._raise_for_status()

    async def _final(self) -> tuple[grpc.StatusCode, str, Fields]:
        await self._ended.wait()
        assert self._status is not None
        return self._status

    def _raise_for_status(self) -> None:
        if self._status is None:
            return
        if self._cancelled_here:
            raise asyncio.CancelledError
        code, details, trailing = self._status
        if code is not _S.OK:
            raise grpc.aio.AioRpcError(
                code,
                grpc.aio.Metadata(*metadata_of(self._initial or [])),
                grpc.aio.Metadata(*metadata_of(trailing)),
                details=details,
                debug_error_string=details,
            )

    # Requests

    def _encode(self, message: Any) -> bytes:
        data: bytes = self._serialize(message) if self._serialize is not None else message
        if self._send_bytes_max and len(data) > self._send_bytes_max:
            self._abort(
                _S.RESOURCE_EXHAUSTED,
                f"Sent message larger than max ({len(data)} vs. {self._send_bytes_max})",
            )
        return data

    async def write(self, request: Any) -> None:
        """Send one request. Raises InvalidStateError after ``done_writing`` or the end."""
        if self._status is not None:
            raise asyncio.InvalidStateError("RPC already finished.")
        if self._half_closed:
            raise asyncio.InvalidStateError('RPC is half closed after calling "done_writing".')
        data = self._encode(request)
        self._raise_for_status()
        try:
            if self._stream is None:
                await self._begun.wait()
                self._raise_for_status()
            assert self._stream is not None
            await self._stream.send(data)
        except asyncio.CancelledError:
            self.cancel()
            raise
        if self._status is not None:
            self._raise_for_status()

    def write_now(self, request: Any) -> bool:
        """Send a request without waiting, once the call is connected. Returns False if the caller
        must send no more until ``when_drained``. A request for a finished call is dropped, and
        reading from the call then raises the reason."""
        data = self._encode(request)
        return not self._half_closed and self._stream.send_now(data)  # type: ignore[union-attr]

    def when_drained(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once, when more may be sent. Does nothing without a stream."""
        if self._stream is not None:
            self._stream.when_drained(callback)

    async def done_writing(self) -> None:
        """End the stream of requests."""
        if self._status is None and not self._half_closed:
            self._half_closed = True
            if self._stream is not None:
                self._stream.finish()

    async def _feed(self, requests: Any) -> None:
        try:
            if hasattr(requests, "__aiter__"):
                async for request in requests:
                    await self.write(request)
            else:
                for request in requests:
                    await self.write(request)
            await self.done_writing()
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:
            pass  # the call has finished, and its status has the reason
        except Exception:  # noqa: BLE001 - the application's iterator may raise anything
            _log.exception("the request iterator of a call failed")
            self.cancel()

    # Responses

    async def read(self) -> Any:
        """Return the next response, or ``grpc.aio.EOF`` after the last one."""
        try:
            if self._stream is None:
                await self._begun.wait()
            data = await self._stream.receive() if self._stream is not None else None
            if data is None:
                await self._ended.wait()
        except asyncio.CancelledError:
            self.cancel()
            raise
        if data is None:
            self._raise_for_status()
            return _EOF
        return self._deserialize(data) if self._deserialize is not None else data

    async def read_each(self, handle: Handle) -> bool:
        """Pass each response to ``handle``, usually within the callback that receives it. Returns
        True as soon as ``handle`` does, and False after the last response. Raises like ``read``."""
        parse = self._deserialize or bytes
        try:
            while self._stream is None or not await self._stream.pass_on(parse, handle):
                response = await self.read()
                if response is _EOF:
                    return False
                if handle(response):
                    break
        except asyncio.CancelledError:
            self.cancel()
            raise
        return True

    async def _messages(self) -> AsyncIterator[Any]:
        while (message := await self.read()) is not _EOF:
            yield message

    def __aiter__(self) -> AsyncIterator[Any]:
        return self._messages()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._unary_response().__await__()

    async def _unary_response(self) -> Any:
        try:
            await self._ended.wait()
        except asyncio.CancelledError:
            self.cancel()
            raise
        self._raise_for_status()
        data = await self._stream.receive() if self._stream is not None else None
        if data is None:
            raise grpc.aio.AioRpcError(
                _S.INTERNAL,
                grpc.aio.Metadata(),
                grpc.aio.Metadata(),
                details="the server sent no response",
            )
        return self._deserialize(data) if self._deserialize is not None else data


class _Flag:
    """An event that is set only once. Waiting for it costs nothing once it is set."""

    __slots__ = ("_is_set", "_loop", "_waiting")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._is_set = False
        self._waiting: list[asyncio.Future[None]] = []

    def set(self) -> None:
        self._is_set = True
        waiting, self._waiting = self._waiting, []
        for future in waiting:
            if not future.done():
                future.set_result(None)

    async def wait(self) -> None:
        if not self._is_set:
            future: asyncio.Future[None] = self._loop.create_future()
            self._waiting.append(future)
            await future


def _timeout_block(value: bytes) -> bytes:
    return b"\x00\x0cgrpc-timeout" + bytes((len(value),)) + value
