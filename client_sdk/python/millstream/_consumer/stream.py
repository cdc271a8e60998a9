"""A bidirectional gRPC stream for asyncio, with a send queue and callbacks for messages."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any

import grpc
import grpc.aio

from millstream._client.reachability import Reachability
from millstream._errors import MillstreamError, UnavailableError

# How long to wait for the server to close a stream after the client has half-closed it.
_CLOSE_TIMEOUT_S = 1.0


class Stream:
    """One stream and its tasks. ``broken`` is called once, unless ``close`` was called before."""

    def __init__(
        self,
        reachability: Reachability,
        address: str,
        open_call: Callable[[], Any],
        received: Callable[[Any], None],
        broken: Callable[[MillstreamError], None],
    ) -> None:
        self._reachability = reachability
        self._address = address
        self._received = received
        self._broken = broken
        self._waiting: deque[Any] = deque()
        self._wake = asyncio.Event()
        self._closing = False
        self._call: Any = None
        self._task = asyncio.create_task(self._run(open_call), name="millstream-stream")

    def send(self, message: Any) -> None:
        """Queue a message for sending."""
        self._waiting.append(message)
        self._wake.set()

    def close(self, *, flush: bool) -> None:
        """Close the stream. With ``flush``, send all queued messages first."""
        if self._closing:
            return
        self._closing = True
        if flush:
            self._wake.set()
        else:
            self._task.cancel()

    def cancel(self) -> None:
        """Close the stream and drop all queued messages."""
        self._closing = True
        self._task.cancel()

    @property
    def done(self) -> bool:
        """True if the stream's tasks have finished."""
        return self._task.done()

    async def closed(self) -> None:
        """Wait until the stream's tasks have finished."""
        await asyncio.wait((self._task,))

    async def _run(self, open_call: Callable[[], Any]) -> None:
        error: MillstreamError = UnavailableError("the stream was closed")
        writer: asyncio.Task[None] | None = None
        try:
            self._call = open_call()
            writer = asyncio.create_task(self._write())
            await self._read()
        except asyncio.CancelledError:
            if not self._closing:
                raise  # the task itself was cancelled
        except (grpc.RpcError, MillstreamError) as failure:
            error = self._reachability.error(self._address, failure)
        finally:
            if writer is not None:
                writer.cancel()
            if self._call is not None:
                self._call.cancel()
        if not self._closing:
            self._closing = True
            self._broken(error)

    async def _read(self) -> None:
        call = self._call
        while True:
            message = await call.read()
            if message is grpc.aio.EOF:
                return  # a clean close; on an error, `read` raises
            self._reachability.answered(self._address)
            self._received(message)

    async def _write(self) -> None:
        call = self._call
        try:
            while True:
                while self._waiting:
                    await call.write(self._waiting.popleft())
                if self._closing:
                    await call.done_writing()
                    await asyncio.sleep(_CLOSE_TIMEOUT_S)
                    call.cancel()
                    return
                self._wake.clear()
                await self._wake.wait()
        except (grpc.RpcError, asyncio.InvalidStateError):
            pass  # the reader gets the error
