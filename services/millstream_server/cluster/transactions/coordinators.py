"""The client through which a node reaches the transaction coordinators of all nodes."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Protocol

from millstream.v1 import transaction_service_pb2 as public_pb
from millstream_metadata.image import OFFSETS_TOPIC, Image, NodeState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_protocol.v1.transaction_services_pb2_grpc import TransactionCoordinatorServiceStub
from millstream_server.cluster.coordinators import coordinator_of, owner_of, retry_while
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.cluster.serving.watch_streams import out_of_touch
from millstream_server.cluster.transactions.ids import check_transactional_id, unknown_id
from millstream_server.cluster.transactions.shards import (
    ensure_transaction_shards,
    image_with_shards,
)
from millstream_server.runtime.network.channels import Dial, NodeChannels, dial_plaintext
from millstream_server.runtime.rpc.forwarding import forward

# How long a request is repeated while its shard has no owner, moves or is being loaded.
_WAIT_S = dict.fromkeys((Reason.COORDINATOR_LOADING, Reason.NOT_COORDINATOR), 5.0)
_CALL_TIMEOUT_S = 15.0
# A hold first waits for commits as long as its trial did. The rest is for its block.
_HOLD_PER_TRIAL = 4
_CREATION_TIMEOUT_MS = 5_000
# These methods affect whichever producer has the id by then. A node without a session does not send
# them, because it may have been frozen while the client retried on another node.
_NEED_SESSION = ("InitProducer", "Abort")


class LocalTransactions(Protocol):
    """The transaction coordinator on this node."""

    @property
    def node_id(self) -> int:
        """The id of this node."""

    async def answer(self, method: str, request: Any) -> Any:
        """Serve a method of `TransactionCoordinatorService`. Raises ServiceError."""


class HeldCommits:
    """The reports of the coordinators that hold back their commits. ``image`` has all partitions
    of the committed transactions."""

    def __init__(self, image: Image, responses: Sequence[pb.HoldCommitsResponse]) -> None:
        self.image = image
        self._unknown_ms = max((response.unknown_ms for response in responses), default=0)
        self._offsets_ms = max((response.offsets_ms for response in responses), default=0)
        self._by_partition: dict[tuple[bytes, int], int] = {}
        for response in responses:
            for commit in response.last_commits:
                key = commit.topic_id, commit.partition
                self._by_partition[key] = max(self._by_partition.get(key, 0), commit.time_ms)

    def last_commit_ms(self, topic_id: bytes, partition: int) -> int:
        """Return an upper bound for the time of the last commit with a partition, or 0."""
        topic = self.image.topics[topic_id]
        if topic.internal:
            return max(self._unknown_ms, self._offsets_ms) if topic.name == OFFSETS_TOPIC else 0
        return max(self._unknown_ms, self._by_partition.get((topic_id, partition), 0))


class TransactionCoordinators:
    """Sends each request to the coordinator of its transactional id, and waits a few seconds for a
    coordinator that is being replaced. The caller checks the client's permissions.

    Every method raises ServiceError. Every request is safe to retry.
    """

    def __init__(
        self,
        plane: MetadataPlane,
        dial: Dial = dial_plaintext,
        local: LocalTransactions | None = None,
    ) -> None:
        """Without ``local``, this node reaches its own coordinator through the network."""
        self._plane = plane
        self._channels = NodeChannels(dial)
        self._local = local

    async def close(self) -> None:
        """Close the connections; calls in flight fail."""
        await self._channels.close()

    async def init_producer(
        self, request: public_pb.InitTransactionsRequest
    ) -> public_pb.InitTransactionsResponse:
        """Fence the previous producer of a transactional id, and return the next epoch."""
        check_transactional_id(request.transactional_id)
        ensure = partial(ensure_transaction_shards, self._plane, _CREATION_TIMEOUT_MS)
        await retry_while(ensure, _WAIT_S)
        response: public_pb.InitTransactionsResponse = await self._ask(
            "InitProducer", request.transactional_id, request
        )
        return response

    async def join(self, request: pb.JoinTransactionRequest) -> int:
        """Add partitions or a group to a transaction, or check that it has them. Returns the
        transaction's number."""
        response: pb.JoinTransactionResponse = await self._ask(
            "Join", request.transactional_id, request
        )
        return response.number

    async def end(
        self, request: public_pb.EndTransactionRequest
    ) -> public_pb.EndTransactionResponse:
        """Commit or abort a transaction, and return the epoch of the next one."""
        response: public_pb.EndTransactionResponse = await self._ask(
            "End", request.transactional_id, pb.EndRequest(request=request)
        )
        return response

    async def abort(self, transactional_id: str) -> public_pb.Transaction:
        """Abort the open transaction of a transactional id for an operator."""
        request = public_pb.AbortTransactionRequest(transactional_id=transactional_id)
        response: public_pb.AbortTransactionResponse = await self._ask(
            "Abort", transactional_id, request
        )
        return response.transaction

    async def abort_listed(self, listed: public_pb.Transaction) -> None:
        """Abort a transaction that ``list`` has returned, but not a later one of its producer."""
        request = pb.AbortListedRequest(transaction=listed)
        await self._ask("AbortListed", listed.transactional_id, request)

    async def describe(self, transactional_id: str) -> public_pb.Transaction:
        """Describe a transactional id, including topics and groups that the client may not see."""
        request = public_pb.DescribeTransactionRequest(transactional_id=transactional_id)
        response: public_pb.DescribeTransactionResponse = await self._ask(
            "Describe", transactional_id, request
        )
        return response.transaction

    async def list(
        self, request: public_pb.ListTransactionsRequest, *, owner_id: int | None = None
    ) -> tuple[public_pb.Transaction, ...]:
        """List the transactional ids of all coordinators, or of the coordinator ``owner_id``,
        sorted by id. Fails unless every shard is covered."""

        async def attempt() -> tuple[public_pb.Transaction, ...]:
            image = await image_with_shards(self._plane)
            if image is None:
                return ()
            shards: dict[int, list[int]] = {}
            for lease in image.transaction_shards:
                if owner_id in (None, lease.owner_id):
                    shards.setdefault(owner_of(image, lease).node_id, []).append(lease.shard)
            calls = (
                self._call(
                    image.nodes[node], "List", pb.ListShardsRequest(request=request, shards=own)
                )
                for node, own in shards.items()
            )
            found = [
                transaction
                for part in await asyncio.gather(*calls)
                for transaction in part.transactions
            ]
            return tuple(sorted(found, key=lambda transaction: transaction.transactional_id))

        return await retry_while(attempt, _WAIT_S)

    @asynccontextmanager
    async def holding_commits(
        self, hold_id: bytes, timeout_ms: int, timeout_ms_max: int
    ) -> AsyncIterator[HeldCommits]:
        """Run a block during which each transaction is committed in all its partitions or in none.
        Raises ServiceError afterwards if a coordinator may have decided a commit meanwhile, as it
        does after ``timeout_ms``. Slow commits extend that time up to ``timeout_ms_max``."""
        image = await self._plane.read_barrier()
        owned: dict[int, dict[int, int]] = {}
        for lease in image.transaction_shards:
            owned.setdefault(owner_of(image, lease).node_id, {})[lease.shard] = lease.shard_epoch

        def hold(node_id: int, own_id: bytes) -> Awaitable[Any]:
            request = pb.HoldCommitsRequest(
                hold_id=own_id, shard_epochs=owned[node_id], timeout_ms=timeout_ms
            )
            return self._call(image.nodes[node_id], "HoldCommits", request)

        def release(node_id: int) -> Awaitable[Any]:
            request = pb.ReleaseCommitsRequest(hold_id=hold_id, shards=owned[node_id])
            return self._call(image.nodes[node_id], "ReleaseCommits", request)

        now_s = asyncio.get_running_loop().time
        begun_s = now_s()
        # A stalled commit or coordinator fails this trial, which delays no producer.
        await asyncio.gather(*(hold(node_id, b"") for node_id in owned))
        trial_ms = int(1000 * (now_s() - begun_s))
        timeout_ms = max(timeout_ms, min(_HOLD_PER_TRIAL * trial_ms, timeout_ms_max))
        try:
            responses = await asyncio.gather(*(hold(node_id, hold_id) for node_id in owned))
            yield HeldCommits(await self._plane.read_barrier() if owned else image, responses)
        finally:
            results = await asyncio.gather(*map(release, owned), return_exceptions=True)
        for result in results:
            if isinstance(result, BaseException):
                raise result
        # A coordinator may not know yet that it has been replaced.
        if (await self._plane.read_barrier()).transaction_shards != image.transaction_shards:
            raise ServiceError(Reason.NOT_COORDINATOR, "a transaction coordinator has changed")

    async def _ask(self, method: str, transactional_id: str, request: Any) -> Any:
        check_transactional_id(transactional_id)
        if await image_with_shards(self._plane) is None:
            raise unknown_id(transactional_id, from_producer=method in ("Join", "End"))

        async def attempt() -> Any:
            if method in _NEED_SESSION and not self._plane.in_touch():
                raise out_of_touch()
            _, owner = coordinator_of(self._plane.image, transactional_id)
            return await self._call(owner, method, request)

        return await retry_while(attempt, _WAIT_S)

    async def _call(self, owner: NodeState, method: str, request: Any) -> Any:
        if self._local is not None and self._local.node_id == owner.node_id:
            return await self._local.answer(method, request)
        stub = TransactionCoordinatorServiceStub(self._channels.to(owner.node_id, owner.address))
        send: Callable[..., Awaitable[Any]] = getattr(stub, method)
        call = forward(send, request, None, _CALL_TIMEOUT_S)
        return await unless_fenced(call, owner.node_id, self._image)

    def _image(self) -> Image:
        return self._plane.image
