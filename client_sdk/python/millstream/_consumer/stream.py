"""A bidirectional gRPC stream for asyncio, with a send queue and callbacks for messages."""

import asyncio
from collections.abc import Callable
from typing import Any

import grpc

from millstream._client.reachability import Reachability
from millstream._client.streaming import RequestQueue, read_responses
from millstream._errors import MillstreamError, UnavailableError

# How long to wait for the server to close a stream after the client has half-closed it.
_CLOSE_TIMEOUT_S = 1.0


class ConsumerStream:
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
        self._requests = RequestQueue()
        self._closing = False
        self._call: Any = None
        self._task = asyncio.create_task(self._run(open_call), name="millstream-stream")

    def send(self, message: Any) -> None:
        """Send a message after all earlier ones."""
        self._requests.send(message)

    def close(self, *, flush: bool) -> None:
        """Close the stream. With ``flush``, send all queued messages first."""
        if self._closing:
            return
        self._closing = True
        if flush:
            finishing = asyncio.create_task(self._finish())
            self._task.add_done_callback(lambda _: finishing.cancel())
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
        try:
            self._call = open_call()
            await self._requests.connect(self._call)
            await read_responses(self._call, self._received, self._reachability, self._address)
        except asyncio.CancelledError:
            if not self._closing:
                raise  # the task itself was cancelled
        except (grpc.RpcError, MillstreamError) as failure:
            error = self._reachability.error(self._address, failure)
        finally:
            if self._call is not None:
                self._call.cancel()
        if not self._closing:
            self._closing = True
            self._broken(error)

    async def _finish(self) -> None:
        await self._requests.drained.wait()
        await self._call.done_writing()
        await asyncio.sleep(_CLOSE_TIMEOUT_S)
        self._call.cancel()
