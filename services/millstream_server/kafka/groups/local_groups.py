"""Runs handlers on the shard of a group, and waits briefly for a shard that is loading.

Kafka's clients back off for up to several seconds after an error, while a failover takes a fraction
of a second.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from google.protobuf.message import Message

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.transaction_services_pb2 import JoinTransactionRequest
from millstream_server.cluster.coordinators import retry_while
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.watch_streams import out_of_touch
from millstream_server.cluster.topic_lookup import NamedPartitions
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.admission import GroupAdmission
from millstream_server.coordinator.groups.handlers.group_requests import GroupSummary
from millstream_server.coordinator.groups.handlers.kafka_requests import TopicPartition
from millstream_server.coordinator.serving.group_shards import GroupRuntime
from millstream_server.coordinator.serving.transaction_commits import CommitHandler
from millstream_server.coordinator.shards.state_machine import Handler
from millstream_server.kafka.groups.errors import RejectionLog
from millstream_server.kafka.port.roles import CoordinatorParts
from millstream_server.kafka.protocol.route import Call

# How long a request is retried after each error that guarantees that nothing was changed. Only the
# shard runtime returns these errors, never a handler. NOT_COORDINATOR is retried because the node
# that answered FindCoordinator may have had a newer image than this node.
WAIT_S = {Reason.COORDINATOR_LOADING: 2.0, Reason.NOT_COORDINATOR: 0.05}


class LocalGroups:
    """The groups of this node's coordinator, if it has one. All methods raise ServiceError."""

    def __init__(self, plane: MetadataPlane, coordinator: CoordinatorParts | None) -> None:
        self.rejections = RejectionLog()
        self._plane = plane
        self._coordinator = coordinator

    @property
    def admission(self) -> GroupAdmission:
        """The coordinator's limits."""
        return self._own_coordinator().admission

    async def catch_up(self, wanted: NamedPartitions) -> None:
        """Bring the coordinator's topics up to date if they lack one of these partitions."""
        await self._own_coordinator().shards.catch_up(wanted)

    async def call[T](
        self,
        group_id: str,
        handler: Handler[GroupShard, T],
        *,
        essential: bool = False,
        allow_empty_id: bool = False,
    ) -> T:
        """Run a handler on the group's shard, and wait until its records are stored."""
        self.admission.check_group_id(group_id, allow_empty=allow_empty_id)
        return await retry_while(
            lambda: self._shard(group_id).call(handler, essential=essential), WAIT_S
        )

    async def call_in_transaction[T](
        self, join: JoinTransactionRequest, handler: CommitHandler[T]
    ) -> T:
        """Like ``call``, for a handler that adds offsets to the transaction that ``join`` names."""
        self.admission.check_group_id(join.group_id)

        async def attempt() -> T:
            self._shard(join.group_id)
            return await self._own_coordinator().transaction_commits.commit(join, handler)

        return await retry_while(attempt, WAIT_S)

    async def call_after_outcomes[T](
        self,
        group_id: str,
        partitions: Iterable[TopicPartition] | None,
        handler: Handler[GroupShard, T],
    ) -> T:
        """Like ``call``, but first wait briefly for the outcomes of the offsets that are pending in
        these partitions, or in any partition for None."""
        self.admission.check_group_id(group_id, allow_empty=True)

        async def attempt() -> T:
            shard = self._shard(group_id)
            wanted = None if partitions is None else shard.core.kafka.existing(partitions).values()
            await shard.await_outcomes(group_id, wanted)
            return await shard.call(handler)

        return await retry_while(attempt, WAIT_S)

    async def hold(
        self, group_id: str, handler_for: Callable[[int], Handler[GroupShard, Any]]
    ) -> Any:
        """Run a handler whose reply may have to wait for other members of the group."""
        self.admission.check_group_id(group_id)
        return await retry_while(lambda: self._shard(group_id).hold(handler_for), WAIT_S)

    async def call_audited[T](
        self,
        group_id: str,
        handler: Handler[GroupShard, T],
        grpc_request: Message,
        call: Call,
        *,
        allow_empty_id: bool = False,
    ) -> T:
        """Like ``call``, but also write the audit line of the equivalent ``grpc_request``."""
        self.admission.check_group_id(group_id, allow_empty=allow_empty_id)
        return await retry_while(
            lambda: call.audited(grpc_request, self._shard(group_id).call(handler), bytes.hex),
            WAIT_S,
        )

    async def summaries(self) -> list[GroupSummary]:
        """Return all groups of this node, sorted by id."""
        if self._coordinator is None:
            return []
        return await retry_while(partial(self._coordinator.shards.list_groups, ()), WAIT_S)

    def _own_coordinator(self) -> CoordinatorParts:
        if self._coordinator is None:
            raise ServiceError(Reason.NOT_COORDINATOR, "this node is not a group coordinator")
        return self._coordinator

    def _shard(self, group_id: str) -> GroupRuntime:
        if not self._plane.image.shards:  # FindCoordinator creates them
            raise ServiceError(Reason.NOT_COORDINATOR, "no group has been used in this cluster yet")
        if not self._plane.in_touch():
            # This error is not retried here. The node may have been frozen, and an old commit must
            # not overwrite the offsets that the client has committed since.
            raise out_of_touch()
        return self._own_coordinator().shards.of_group(group_id)
