"""Calls the public metadata API with request ids, and retries on each node in turn."""

import asyncio
import contextlib
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

import grpc

from millstream import MillstreamError
from millstream._errors.status import from_status
from millstream.v1 import metadata_service_pb2 as pb
from millstream.v1 import metadata_service_pb2_grpc as pb_grpc

_CALL_TIMEOUT_S = 3.0
_RETRY_PAUSE_S = 0.05
_PATIENCE_S = 120.0
# Reconnect quickly after a killed node has restarted.
CHANNEL_OPTIONS = (
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 300),
    # Despite its name, this is the timeout of a connection attempt.
    ("grpc.min_reconnect_backoff_ms", 10_000),
    ("grpc.enable_retries", 0),
    # Each client has its own connections, as if it were a separate process.
    ("grpc.use_local_subchannel_pool", 1),
)
# Errors after which a retry may succeed.
_TRY_AGAIN = frozenset(
    {"THROTTLED", "NOT_CONTROLLER", "NODE_SHUTTING_DOWN", "VERSION_CONFLICT", "UNAVAILABLE"}
)
# The errors that occur while a node is temporarily cut off from the others.
_COMES_BACK = frozenset({"UNAVAILABLE", "QUORUM_UNAVAILABLE", "TIMED_OUT"})
LINEARIZABLE = pb.ReadConsistency(linearizable=True)

Method = Callable[[Any, float], Awaitable[Any]]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of a write: a response, a definite rejection, or neither if it is
    indeterminate."""

    answer: Any = None
    refusal: MillstreamError | None = None
    # The number of attempts.
    tries: int = 1

    @property
    def is_unknown(self) -> bool:
        """Whether the write may have taken effect, or may still do so."""
        return self.answer is None and self.refusal is None


class MetadataCalls:
    """One client, with its connections, its request session and its retry logic."""

    def __init__(self, addresses: Sequence[str], chance: random.Random) -> None:
        """The first address is the client's preferred node."""
        self._channels: dict[str, grpc.aio.Channel] = {}
        self.use(addresses)
        self._chance = chance
        self._session_id = 0
        self._sequence = 0

    def use(self, addresses: Sequence[str]) -> None:
        """Send all further attempts to these nodes, and prefer the first one."""
        for address in set(addresses) - self._channels.keys():
            self._channels[address] = grpc.aio.insecure_channel(address, CHANNEL_OPTIONS)
        self._stubs = [pb_grpc.MetadataServiceStub(self._channels[one]) for one in addresses]

    async def close(self) -> None:
        """Close the connections."""
        await asyncio.gather(*(channel.close() for channel in self._channels.values()))

    def next_request_id(self) -> pb.RequestId:
        """Return a new request id. Call ``open_session`` first."""
        self._sequence += 1
        return pb.RequestId(session_id=self._session_id, sequence=self._sequence)

    async def open_session(self, deadline_s: float) -> None:
        """Open a new session. Raises TimeoutError."""
        request = pb.OpenRequestSessionRequest()
        async with asyncio.timeout(deadline_s):
            while True:
                outcome = await self.write("OpenRequestSession", request, deadline_s)
                if outcome.answer is not None:
                    self._session_id, self._sequence = outcome.answer.session_id, 0
                    return
                await asyncio.sleep(_RETRY_PAUSE_S)

    async def read(self, method: str, request: Any, timeout_s: float = _CALL_TIMEOUT_S) -> Any:
        """Make one attempt on the preferred node. Raises MillstreamError."""
        try:
            return await getattr(self._stubs[0], method)(request, timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            raise from_status(error) from None

    async def read_patiently(self, method: str, request: Any) -> Any:
        """Retry on the preferred node until it can reach the quorum or the time is up. Raises
        MillstreamError."""
        end = time.monotonic() + _PATIENCE_S
        while True:
            try:
                return await self.read(method, request)
            except MillstreamError as error:
                if error.code not in _COMES_BACK or time.monotonic() >= end:
                    raise
            await asyncio.sleep(_RETRY_PAUSE_S)

    async def write(
        self, method: str, request: Any, deadline_s: float, *, patience: float = 1.0
    ) -> Outcome:
        """Send the same request, with the same request id, to each node in turn until one accepts
        or rejects it or the time is up.

        After an indeterminate error, the client retries with probability ``patience``. A later
        rejection leaves the outcome indeterminate, because the earlier attempt may still be in
        flight.
        """
        doubt, tries = False, 0
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(deadline_s):
                while True:
                    stub = self._stubs[tries % len(self._stubs)]
                    tries += 1
                    # The outcome is unknown until the response arrives.
                    sent_doubt, doubt = doubt, True
                    try:
                        answer = await getattr(stub, method)(request, timeout=_CALL_TIMEOUT_S)
                        return Outcome(answer, tries=tries)
                    except grpc.aio.AioRpcError as call_error:
                        error = from_status(call_error)
                    if not error.indeterminate:
                        doubt = sent_doubt
                        if error.code not in _TRY_AGAIN:
                            return Outcome(refusal=None if doubt else error, tries=tries)
                    elif self._chance.random() > patience:
                        break
                    await asyncio.sleep(_RETRY_PAUSE_S)
        return Outcome(refusal=None if doubt else MillstreamError("gave up"), tries=tries)
