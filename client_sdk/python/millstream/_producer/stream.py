"""A produce stream. Callbacks handle its messages, and a task waits for the stream to close."""

import asyncio
from collections.abc import Callable
from typing import Any

import grpc

from millstream._client.async_client import AsyncClient
from millstream._client.methods import PRODUCE_PATH
from millstream._client.retry import is_denial
from millstream._client.streaming import RequestQueue, read_responses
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
        on_written: Callable[[ProduceCall], None] | None,
        on_response: Callable[[ProduceResponse], None],
        on_broken: "Callable[[ProduceStream, MillstreamError], None]",
    ) -> None:
        self.address = address
        self._on_response = on_response
        self._on_broken = on_broken
        self._requests = RequestQueue(on_written)
        # Sends a request after all earlier ones.
        self.put: Callable[[ProduceCall], None] = self._requests.send
        self._reason: MillstreamError | None = None
        self._reachability = client.reachability
        self._stream: Any = client.open_stream(
            PRODUCE_PATH, address, encode, ProduceResponse.FromString
        )
        self._reading = asyncio.create_task(self._read(address), name=f"millstream-read-{address}")

    @property
    def was_connected(self) -> bool:
        """False as long as no request can have been written."""
        return self._requests.is_connected

    def end(self, reason: MillstreamError) -> None:
        """Break the stream; ``on_broken`` is called with this reason."""
        self._reason = self._reason or reason
        self._stream.cancel()

    async def finish(self) -> None:
        """Write no more requests, and wait until the broker has processed the earlier ones."""
        await self._stream.done_writing()
        await asyncio.wait((self._reading,))

    async def close(self) -> None:
        """Close the stream and stop its task without calling ``on_broken``."""
        self._on_broken = lambda stream, error: None
        self.end(ClientClosedError("the producer is closed"))
        await asyncio.wait((self._reading,), timeout=1)

    async def _read(self, address: str) -> None:
        error: MillstreamError = UnavailableError(f"{address} closed the produce stream")
        try:
            await self._requests.connect(self._stream)
            await read_responses(self._stream, self._on_response, self._reachability, address)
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
            self._stream.cancel()
            reason = self._reason or error
            self._on_broken(
                self, reason if reason.retriable or is_denial(reason) else _retriable(reason)
            )


def _retriable(error: MillstreamError) -> MillstreamError:
    """Make a stream's error retriable, because the next request opens a new stream.

    It is unknown whether the requests in flight were appended.
    """
    return UnavailableError(str(error))
