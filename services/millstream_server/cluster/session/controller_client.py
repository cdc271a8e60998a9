"""Sends calls to the active controller, whichever node that is.

The known address of the controller is only a hint: a wrong one costs one extra call. When this node
learns of an election, it cancels calls to the former controller, which may hang, and sends the same
request to the new one. Every call ends within its deadline, with a response or with an error that
says whether the outcome is known (invariant 39, call outcomes).
"""

import asyncio
import contextlib
import random
from collections.abc import Callable, Coroutine
from typing import Any

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import controller_service_pb2_grpc as pb_grpc
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.session.metadata_channels import MetadataChannels
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.forwarding import forward
from millstream_server.runtime.system.interfaces import Clock

# A change of the quorum waits for the new node, and then for the acknowledgements of the members.
_ALTER_QUORUM_TRY_MS = 10_000
# After these errors nothing was changed, and the request can be retried on any node.
_DEFINITE_RETRIABLE = frozenset(
    {Reason.NOT_CONTROLLER, Reason.NODE_SHUTTING_DOWN, Reason.VERSION_CONFLICT}
)


class WriteOutcome:
    """Whether an earlier attempt of a write may have taken effect."""

    def __init__(self) -> None:
        self.unknown = False


class ControllerClient:
    """Finds the active controller and retries calls to it."""

    def __init__(
        self,
        channels: MetadataChannels,
        config: ClusterConfig,
        clock: Clock,
        random: random.Random,
        on_newer_voters: Callable[[str], None] = lambda address: None,
    ) -> None:
        """``on_newer_voters`` receives the address of a node that knows of a later membership."""
        self._on_newer_voters = on_newer_voters
        self._channels = channels
        self._config = config
        self._clock = clock
        self._random = random
        # Last known address of the active controller; None if it is not known.
        self._leader: str | None = None
        self._turn = 0
        # Epoch of the newest controller that this node knows of. The event is set, and replaced by
        # a new one, when the epoch changes.
        self._epoch = 0
        self._elected = asyncio.Event()

    def leader_address(self) -> str:
        """Address for the next attempt."""
        if self._leader is None:
            addresses = self._channels.addresses
            return addresses[self._turn % len(addresses)]
        return self._leader

    def failed(self, address: str, error: ServiceError) -> None:
        """Handle a failed call to this address: follow the hint in the error, or try the next
        node."""
        if int(error.metadata.get("membership_index", 0)) > self._channels.membership_index:
            self._on_newer_voters(address)
        hint = error.metadata.get("leader_address")
        if hint is not None and hint != address and self._channels.is_known(hint):
            self._leader = hint
            return
        if self._leader == address:
            self._leader = None
        self._turn += 1

    def succeeded(self, address: str) -> None:
        """Record that the node at this address is the active controller."""
        self._leader = address

    def controller_elected(self, node_id: int, epoch: int) -> None:
        """A controller was elected in this epoch. Elections in older epochs are ignored."""
        address = self._channels.address_of(node_id)
        if epoch <= self._epoch or address is None:
            return
        self._epoch = epoch
        self._leader = address
        elected, self._elected = self._elected, asyncio.Event()
        elected.set()

    async def while_active[T](self, address: str, work: Coroutine[Any, Any, T]) -> T:
        """Run ``work``, which uses the controller at this address. Raises ServiceError UNAVAILABLE
        as soon as another controller is known to be elected."""
        task = asyncio.get_running_loop().create_task(work)
        try:
            while True:
                elected = asyncio.ensure_future(self._elected.wait())
                try:
                    await asyncio.wait((task, elected), return_when=asyncio.FIRST_COMPLETED)
                finally:
                    elected.cancel()
                if task.cancelled():  # closing a channel cancels its calls
                    raise ServiceError(Reason.UNAVAILABLE, "the channel to the node was replaced")
                if task.done():
                    return task.result()
                if self._leader != address:
                    raise ServiceError(Reason.UNAVAILABLE, "another controller was elected")
        # Not ``finally``: a coroutine that is closed with its event loop must not await.
        except Exception, asyncio.CancelledError:
            if not task.done():
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
            elif not task.cancelled():
                task.exception()  # retrieve it, even if this call is being cancelled
            raise

    async def pause(self, milliseconds: float) -> None:
        """Wait before the next attempt, but not longer than until the next election."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(milliseconds / 1000):
                await self._elected.wait()

    async def execute(
        self,
        request: pb.ExecuteRequest,
        timeout_ms: int,
        outcome: WriteOutcome | None = None,
        *,
        caller: Caller | None = None,
    ) -> pb.ExecuteResponse:
        """Execute a write that is safe to retry, with or without a request id. Raises
        ServiceError. After UNAVAILABLE, QUORUM_UNAVAILABLE and TIMED_OUT the outcome is unknown."""
        return await self._retrying(
            lambda stub, seconds: forward(stub.Execute, request, caller, seconds),
            timeout_ms,
            outcome,
        )

    async def read_barrier(self, timeout_ms: int) -> int:
        """A version that includes everything acknowledged before the call. Raises ServiceError."""
        response = await self._retrying(
            lambda stub, seconds: forward(stub.ReadBarrier, pb.ReadBarrierRequest(), None, seconds),
            timeout_ms,
            None,
            writes=False,
        )
        return response.version

    async def alter_quorum(
        self, request: pb.AlterQuorumRequest, timeout_ms: int, caller: Caller
    ) -> pb.AlterQuorumResponse:
        """Change the members of the quorum, which is safe to retry. Raises ServiceError."""
        return await self._retrying(
            lambda stub, seconds: forward(stub.AlterQuorum, request, caller, seconds),
            timeout_ms,
            None,
            try_timeout_ms=_ALTER_QUORUM_TRY_MS,
        )

    async def describe_quorum(self) -> pb.DescribeQuorumResponse:
        """Return the leader's description of the quorum. If the leader does not respond, prefer the
        description from a node that knows a leader. Raises ServiceError."""
        first = self.leader_address()
        others = [address for address in self._channels.addresses if address != first]
        error = ServiceError(Reason.UNAVAILABLE, "no metadata node responds")
        best: pb.DescribeQuorumResponse | None = None
        for address in (first, *others):
            try:
                method = self._channels.stub(address).DescribeQuorum
                timeout_s = self._config.try_timeout_ms / 1000
                answer = await forward(method, pb.DescribeQuorumRequest(), None, timeout_s)
            except ServiceError as failure:
                error = failure
                continue
            quorum = answer.quorum
            leader = next((node for node in quorum.nodes if node.node_id == quorum.leader_id), None)
            if leader and leader.node_id == answer.node_id:
                return answer
            # A voter remembers its leader until the next election, which needs a majority.
            if leader is not None and not leader.connected:
                quorum.ClearField("leader_id")
                leader = None
            if best is None or leader is not None:
                best = answer
        if best is None:
            raise error
        return best

    async def _retrying[T](
        self,
        call: Callable[["pb_grpc.ControllerServiceAsyncStub", float], Coroutine[Any, Any, T]],
        timeout_ms: int,
        outcome: WriteOutcome | None,
        *,
        try_timeout_ms: int = 0,
        writes: bool = True,
    ) -> T:
        try_timeout_ms = try_timeout_ms or self._config.try_timeout_ms
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        backoff = Backoff(
            self._config.reconnect_ms_min, self._config.reconnect_ms_max, self._random
        )
        outcome = outcome or WriteOutcome()
        hops = 0
        while True:
            left_ms = deadline_ms - self._clock.monotonic_ms()
            address, epoch = self.leader_address(), self._epoch
            try:
                reply = await self.while_active(
                    address,
                    call(
                        self._channels.stub(address),
                        max(1, min(left_ms, try_timeout_ms)) / 1000,
                    ),
                )
            except ServiceError as failure:
                error = failure
            else:
                self.succeeded(address)
                return reply
            if error.reason not in _DEFINITE_RETRIABLE and not error.reason.indeterminate:
                raise error
            outcome.unknown = outcome.unknown or error.reason.indeterminate
            self.failed(address, error)
            hinted = "leader_address" in error.metadata and hops < len(self._channels.addresses)
            hops += 1
            pause_ms = 0.0 if hinted or self._epoch != epoch else backoff.next_ms()
            if (
                error.reason == Reason.INTERNAL
                or self._clock.monotonic_ms() + pause_ms >= deadline_ms
            ):
                raise _final(error, outcome, writes=writes)
            await self.pause(pause_ms)


def _final(error: ServiceError, outcome: WriteOutcome, *, writes: bool) -> ServiceError:
    if error.reason == Reason.INTERNAL:
        return error
    if outcome.unknown:
        effect = "; the write may have taken effect" if writes else ""
        return ServiceError(
            Reason.QUORUM_UNAVAILABLE,
            f"the metadata quorum did not respond in time ({error.message}){effect}",
        )
    return ServiceError(
        Reason.QUORUM_UNAVAILABLE, f"the metadata quorum has no active controller ({error.message})"
    )
