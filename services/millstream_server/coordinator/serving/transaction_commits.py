"""Connects groups to transactions: commits join their transaction, and `PendingOffsetsService`
receives the outcomes.

A former owner of a transactional id could still confirm that a group belongs to a transaction that
has ended. A group's coordinator therefore accepts an outcome only once its image is as new as the
sender's, so that its later joins reach the current owner.
"""

from collections.abc import Awaitable, Callable
from functools import partial

from millstream.v1 import errors_pb2
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.transaction_offsets import (
    JoinedCommit,
    TransactionDecision,
)
from millstream_server.coordinator.groups.state.changes import GroupResult
from millstream_server.coordinator.serving.group_shards import GroupShards
from millstream_server.coordinator.shards.state_machine import Moment
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows

# Returns the number of the transaction, like ``TransactionCoordinators.join``.
Join = Callable[[pb.JoinTransactionRequest], Awaitable[int]]
type CommitHandler[T] = Callable[[JoinedCommit, GroupShard, Moment], GroupResult[T]]


class TransactionCommits:
    """Serves the transactions' offsets for the groups of this node. All methods raise
    ServiceError."""

    def __init__(self, shards: GroupShards, join: Join) -> None:
        self._shards = shards
        self._join = join

    async def commit[T](self, request: pb.JoinTransactionRequest, handler: CommitHandler[T]) -> T:
        """Join a transaction with a group, and then run the handler that adds the offsets."""
        group_id = request.group_id
        shard = self._shards.of_group(group_id)
        if not self._shards.serves(group_id):
            raise ServiceError(Reason.COORDINATOR_LOADING, "the group is being loaded")
        with shard.core.transactions.watching(group_id, request.producer.producer_id) as watch:
            number = await self._number(request)
            return await shard.call(partial(handler, JoinedCommit(watch, number)))

    async def end_pending_offsets(
        self, request: pb.EndPendingOffsetsRequest, caller: Caller
    ) -> pb.EndPendingOffsetsResponse:
        """Commit or discard the pending offsets of a transaction."""
        group_id, outcome = request.group_id, request.outcome
        decided = TransactionDecision(outcome.producer_id, outcome.number, outcome.committed)
        # From now on, no join may go to a former owner of the transactional id.
        await self._shards.await_image(request.image_version)
        await self._shards.of_group(group_id).call(
            lambda core, now: core.transactions.end(group_id, decided, now), essential=True
        )
        return pb.EndPendingOffsetsResponse()

    async def _number(self, request: pb.JoinTransactionRequest) -> int:
        try:
            return await self._join(request)
        except ServiceError as error:
            if error.reason.retry == errors_pb2.RETRY_ADVICE_NEVER and not error.indeterminate:
                raise
            # No offset was stored, and the client has found the right group coordinator. Every
            # client retries after this error, whatever its version.
            raise ServiceError(
                Reason.COORDINATOR_LOADING,
                f"the transaction coordinator could not confirm the transaction: {error.message}",
            ) from None


PENDING_OFFSETS_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["PendingOffsetsService"],
    MethodRow(
        "EndPendingOffsets",
        TransactionCommits.end_pending_offsets,
        Operation.CLUSTER_ACTION,
        always(CLUSTER),
    ),
)
