"""A produce stream, with one task for requests and one for responses."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from typing import Any

import grpc
import grpc.aio

from millstream._client.async_client import AsyncClient
from millstream._client.methods import PRODUCE_PATH
from millstream._errors import ClientClosedError, MillstreamError, UnavailableError
from millstream._producer.call import ProduceCall
from millstream.v1.broker_service_pb2 import ProduceResponse


class ProduceStream:
    """The stream to one node. When it breaks, ``on_broken`` is called, and it is not reopened."""

    def __init__(
        self,
        client: AsyncClient,
        address: str,
        *,
        encode: Callable[[ProduceCall], bytes],
        on_written: Callable[[ProduceCall], None],
        on_response: Callable[[ProduceResponse], None],
        on_broken: "Callable[[ProduceStream, MillstreamError], None]",
    ) -> None:
        self._encode = encode
        self._on_written = on_written
        self._on_response = on_response
        self._on_broken = on_broken
        self._queue: deque[ProduceCall] = deque()
        self._queued = asyncio.Event()
        self._reason: MillstreamError | None = None
        self._reachability = client.reachability
        self._stream: Any = client.open_stream(PRODUCE_PATH, address)
        self._writing = asyncio.create_task(self._write(), name=f"millstream-write-{address}")
        self._reading = asyncio.create_task(self._read(address), name=f"millstream-read-{address}")

    def put(self, call: ProduceCall) -> None:
        """Queue a request, to be sent after all earlier ones."""
        self._queue.append(call)
        self._queued.set()

    def end(self, reason: MillstreamError) -> None:
        """Break the stream; ``on_broken`` is called with this reason."""
        self._reason = self._reason or reason
        self._stream.cancel()

    async def close(self) -> None:
        """Close the stream and stop its tasks without calling ``on_broken``."""
        self._on_broken = lambda stream, error: None
        self.end(ClientClosedError("the producer is closed"))
        self._writing.cancel()
        await asyncio.wait((self._writing, self._reading), timeout=1)

    async def _write(self) -> None:
        queue, stream = self._queue, self._stream
        with contextlib.suppress(grpc.RpcError, asyncio.InvalidStateError):
            while True:
                while queue:
                    call = queue.popleft()
                    await stream.write(self._encode(call))
                    self._on_written(call)
                self._queued.clear()
                await self._queued.wait()

    async def _read(self, address: str) -> None:
        error: MillstreamError = UnavailableError(f"{address} closed the produce stream")
        try:
            while True:
                data = await self._stream.read()
                if data is grpc.aio.EOF:
                    break
                self._reachability.answered(address)
                self._on_response(ProduceResponse.FromString(data))
            status = await self._stream.code()
            if status is not grpc.StatusCode.OK:
                error = UnavailableError(f"{address}: {status.name}")
        except grpc.RpcError as failure:
            error = self._reachability.error(address, failure)
        except asyncio.CancelledError:
            # Cancelling the call in `end` raises this too. Propagate only a cancellation of the
            # task.
            if self._reason is None:
                raise
        finally:
            self._writing.cancel()
            self._stream.cancel()
            reason = self._reason or error
            self._on_broken(self, reason if reason.retriable else _retriable(reason))


def _retriable(error: MillstreamError) -> MillstreamError:
    """Make a stream's error retriable, because the next request opens a new stream.

    It is unknown whether the requests in flight were appended.
    """
    return UnavailableError(str(error))
