"""Serves `TransactionCoordinatorService`: converts messages, and runs the shards' handlers."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from millstream.v1 import metadata_service_pb2 as metadata_pb
from millstream.v1 import transaction_service_pb2 as public_pb
from millstream.v1.errors_pb2 import RETRY_ADVICE_NEVER
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as controller_pb
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_server.cluster.coordinators import check_group_id
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.coordinator.shards.owned_shards import Shards
from millstream_server.coordinator.shards.state_machine import Moment
from millstream_server.coordinator.transactions.config import TransactionConfig
from millstream_server.coordinator.transactions.descriptions import describe, select
from millstream_server.coordinator.transactions.records import Partition, ProducerIdAndEpoch
from millstream_server.coordinator.transactions.runtime import TransactionRuntime
from millstream_server.coordinator.transactions.shard import (
    ProducerIdNeededError,
    TransactionResult,
    TransactionShard,
)
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.system.interfaces import Clock

# A handler whose first argument is an unused producer id, or 0. It replies None to wait.
type _Request[T] = Callable[[int, TransactionShard, Moment], TransactionResult[T | None]]
_ALLOCATION_TIMEOUT_MS = 5_000


class TransactionCalls:
    """The calls for the transactional ids of this node. Implements ``LocalTransactions``."""

    def __init__(
        self,
        node_id: int,
        config: TransactionConfig,
        plane: MetadataPlane,
        shards: Shards[TransactionRuntime],
        clock: Clock,
    ) -> None:
        self._clock = clock
        self.node_id = node_id
        self._config = config
        self._plane = plane
        self._shards = shards
        self._images = FreshImages(plane)

    async def answer(self, method: str, request: Any) -> Any:
        """Serve a call. Raises ServiceError."""
        return await _METHODS[method](self, request)

    async def _init_producer(
        self, request: public_pb.InitTransactionsRequest
    ) -> public_pb.InitTransactionsResponse:
        name = request.transactional_id
        current = ProducerIdAndEpoch.of(request.current) if request.HasField("current") else None
        producer: ProducerIdAndEpoch = await self._run(
            name,
            lambda unused_id, core, now: core.init_producer(
                name, request.timeout_ms, current, unused_id, now
            ),
        )
        return public_pb.InitTransactionsResponse(
            producer=producer.message(), coordinator_id=self.node_id
        )

    async def _join(self, request: pb.JoinTransactionRequest) -> pb.JoinTransactionResponse:
        name, producer = request.transactional_id, ProducerIdAndEpoch.of(request.producer)
        partitions = [(partition.topic_id, partition.partition) for partition in request.partitions]
        group_ids = [request.group_id] if request.group_id else []
        if not request.verify_only:
            await self._check_partitions(partitions)
            if group_ids or not partitions:
                check_group_id(request.group_id)
        number: int = await self._run(
            name,
            lambda _, core, now: core.join(
                name, producer, partitions, group_ids, now, verify_only=request.verify_only
            ),
        )
        return pb.JoinTransactionResponse(number=number)

    async def _end(self, wrapper: pb.EndRequest) -> public_pb.EndTransactionResponse:
        request = wrapper.request
        name, producer = request.transactional_id, ProducerIdAndEpoch.of(request.producer)
        following: ProducerIdAndEpoch = await self._run(
            name,
            lambda unused_id, core, now: core.end(
                name, producer, unused_id, now, commit=request.commit, keep_epoch=wrapper.keep_epoch
            ),
            commits=request.commit,
        )
        return public_pb.EndTransactionResponse(
            producer=following.message(), coordinator_id=self.node_id
        )

    async def _abort(
        self, request: public_pb.AbortTransactionRequest
    ) -> public_pb.AbortTransactionResponse:
        name = request.transactional_id
        aborted = await self._shard(name).call(lambda core, now: core.abort(name, now))
        return public_pb.AbortTransactionResponse(
            transaction=describe(name, aborted, self._plane.image, self.node_id)
        )

    async def _abort_listed(self, request: pb.AbortListedRequest) -> pb.AbortListedResponse:
        listed = request.transaction
        name, started_ms = listed.transactional_id, listed.start_timestamp_ms
        await self._shard(name).call(lambda core, now: core.abort_started_at(name, started_ms, now))
        return pb.AbortListedResponse()

    async def _describe(
        self, request: public_pb.DescribeTransactionRequest
    ) -> public_pb.DescribeTransactionResponse:
        name = request.transactional_id
        found = await self._shard(name).call(lambda core, _: core.describe(name))
        return public_pb.DescribeTransactionResponse(
            transaction=describe(name, found, self._plane.image, self.node_id)
        )

    async def _list(self, wrapper: pb.ListShardsRequest) -> public_pb.ListTransactionsResponse:
        response = public_pb.ListTransactionsResponse()
        for number in wrapper.shards:
            shard = self._shards.shard(self._plane.image, number)
            found = await shard.call(partial(select, wrapper.request))
            image = self._plane.image
            response.transactions.extend(describe(*entry, image, self.node_id) for entry in found)
        return response

    async def _hold_commits(self, request: pb.HoldCommitsRequest) -> pb.HoldCommitsResponse:
        image, timeout_s = self._plane.image, request.timeout_ms / 1000
        shards = [self._shards.shard(image, number) for number in sorted(request.shard_epochs)]
        for shard in shards:
            if shard.lease.shard_epoch != request.shard_epochs[shard.lease.shard]:
                raise ServiceError(Reason.NOT_COORDINATOR, f"shard {shard.lease.shard} has moved")
            if request.hold_id:
                shard.commit_holds.add(request.hold_id, timeout_s)
        await asyncio.gather(*(shard.finish_commits(timeout_s) for shard in shards))
        response, newest = pb.HoldCommitsResponse(), dict[Partition, int]()
        now = self._clock.timeline()

        def later(known_ms: int, stored_ms: int) -> int:
            return max(known_ms, now.corrected(stored_ms)) if stored_ms else known_ms

        for times in (shard.core.commit_times for shard in shards if request.hold_id):
            response.unknown_ms = later(response.unknown_ms, times.unknown_ms)
            response.offsets_ms = later(response.offsets_ms, times.offsets_ms)
            for partition, time_ms in times.by_partition.items():
                newest[partition] = later(newest.get(partition, 0), time_ms)
        for (topic_id, number), time_ms in sorted(newest.items()):
            response.last_commits.add(topic_id=topic_id, partition=number, time_ms=time_ms)
        return response

    async def _release_commits(
        self, request: pb.ReleaseCommitsRequest
    ) -> pb.ReleaseCommitsResponse:
        released = {
            shard.lease.shard
            for shard in self._shards.serving()
            if shard.commit_holds.release(request.hold_id)
        }
        if not released.issuperset(request.shards):
            raise ServiceError(
                Reason.UNAVAILABLE,
                f"node {self.node_id} resumed its commits before all leaders had responded",
            )
        return pb.ReleaseCommitsResponse()

    def _shard(self, name: str) -> TransactionRuntime:
        image = self._plane.image
        number = image.shard_of_group(name)
        if number is None or not image.transaction_shards:
            raise ServiceError(Reason.COORDINATOR_LOADING, "the shards are being created")
        return self._shards.shard(image, number)

    async def _run[T](self, name: str, request: _Request[T], *, commits: bool = False) -> T:
        """Run a handler until it has a producer id, if it needs one, and no longer has to wait."""
        now_s = asyncio.get_running_loop().time
        end_s = now_s() + self._config.completion_wait_ms / 1000
        unused_id = 0
        while True:
            shard = self._shard(name)
            if shard.commit_holds.delays(name, commits=commits):
                await shard.commit_holds.wait(name)
            try:
                reply = await shard.call(partial(request, unused_id))
            except ProducerIdNeededError:
                unused_id = await self._allocate_producer_id()
                continue
            except ServiceError as error:
                if error.reason.retry == RETRY_ADVICE_NEVER and not error.indeterminate:
                    # The producer will give up, so the error must not come from outdated state.
                    await shard.call(lambda core, _: core.prove_ownership())
                raise
            if reply is not None:
                return reply
            if now_s() >= end_s:
                raise ServiceError(
                    Reason.CONCURRENT_TRANSACTIONS,
                    f"the previous transaction of {name!r} is still being completed",
                )
            await shard.wait_for_markers(name, end_s - now_s())

    async def _allocate_producer_id(self) -> int:
        request = controller_pb.ExecuteRequest(
            allocate_producer_id=metadata_pb.AllocateProducerIdRequest()
        )
        try:
            response = await self._plane.execute(request, timeout_ms=_ALLOCATION_TIMEOUT_MS)
        except ServiceError as error:
            raise ServiceError(
                Reason.COORDINATOR_LOADING, f"no producer id is available: {error.message}"
            ) from None
        return response.allocate_producer_id.producer_id

    async def _check_partitions(self, partitions: list[Partition]) -> None:
        """A partition that is missing from the image gets no marker, because it counts as deleted.
        It may therefore join a transaction only after the image has shown it."""
        image = self._plane.image
        if any(image.partition(*partition) is None for partition in partitions):
            if not await self._images.catch_up():
                raise ServiceError(
                    Reason.COORDINATOR_LOADING,
                    "this coordinator does not know a partition of the request, and cannot reach "
                    "the controller to check whether it exists",
                )
            image = self._plane.image
        for topic_id, number in partitions:
            if image.partition(topic_id, number) is None:
                raise ServiceError(Reason.UNKNOWN_PARTITION, "a partition does not exist")
            if (topic := image.topics[topic_id]).internal:
                raise ServiceError(Reason.INTERNAL_TOPIC, f"{topic.name} is an internal topic")


_METHODS: dict[str, Callable[[TransactionCalls, Any], Any]] = {
    "InitProducer": TransactionCalls._init_producer,
    "Join": TransactionCalls._join,
    "End": TransactionCalls._end,
    "Abort": TransactionCalls._abort,
    "AbortListed": TransactionCalls._abort_listed,
    "Describe": TransactionCalls._describe,
    "List": TransactionCalls._list,
    "HoldCommits": TransactionCalls._hold_commits,
    "ReleaseCommits": TransactionCalls._release_commits,
}


def _row(method: str) -> MethodRow:
    async def handle(calls: TransactionCalls, request: Any, caller: Caller) -> Any:
        return await calls.answer(method, request)

    return MethodRow(method, handle, Operation.CLUSTER_ACTION, always(CLUSTER))


TRANSACTION_COORDINATOR_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["TransactionCoordinatorService"], *map(_row, _METHODS)
)
