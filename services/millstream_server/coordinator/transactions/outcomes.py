"""Delivers the outcome of a decided transaction to its partitions and groups."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from random import Random
from typing import Any

import structlog

from millstream.shared.backoff import Backoff
from millstream_metadata.image import Image, NodeState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.shortening import shortened
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_protocol.v1 import transaction_services_pb2_grpc as pb_grpc
from millstream_server.cluster.coordinators import coordinator_of
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.coordinator.transactions.config import TransactionConfig
from millstream_server.coordinator.transactions.records import Partition, Transaction
from millstream_server.runtime.network.channels import NodeChannels
from millstream_server.runtime.rpc.forwarding import forward

_log = structlog.get_logger()


class OutcomeSender:
    """Sends markers to the leaders of partitions, and outcomes to the coordinators of groups. Both
    recognize an outcome that they already have, so it may be sent any number of times."""

    def __init__(
        self,
        config: TransactionConfig,
        image: Callable[[], Image],
        channels: NodeChannels,
        random: Random,
    ) -> None:
        self._config = config
        self._image = image
        self._channels = channels
        self._random = random

    async def deliver(self, name: str, transaction: Transaction) -> None:
        """Return when every partition and group has stored the outcome. Never gives up."""
        assert transaction.marker is not None
        outcome = pb.TransactionOutcome(
            producer_id=transaction.marker.producer_id,
            producer_epoch=transaction.marker.epoch,
            number=transaction.number,
            committed=transaction.is_committed,
        )
        attempts = [partial(self._write_markers, outcome, set(transaction.partitions))]
        attempts += [
            partial(self._notify_group, outcome, group_id)
            for group_id in sorted(transaction.group_ids)
        ]
        async with asyncio.TaskGroup() as tasks:
            for attempt in attempts:
                tasks.create_task(self._repeat(name, attempt))

    async def _repeat(self, name: str, attempt: Callable[[], Awaitable[None]]) -> None:
        config, now_s = self._config, asyncio.get_running_loop().time
        backoff = Backoff(config.marker_retry_ms, config.marker_retry_ms_max, self._random)
        warning_s: float | None = now_s() + config.marker_warning_ms / 1000
        while True:
            try:
                return await attempt()
            except ServiceError as error:
                if warning_s is not None and now_s() >= warning_s:
                    warning_s = None
                    _log.warning(
                        "the outcome of a transaction cannot be stored yet, retrying",
                        transactional_id=shortened(name),
                        reason=str(error),
                    )
            await asyncio.sleep(backoff.next_s())

    async def _write_markers(self, outcome: pb.TransactionOutcome, left: set[Partition]) -> None:
        """Remove the partitions that have the marker from ``left``. Raises ServiceError if a
        partition remains."""
        image = self._image()
        led: dict[int, list[Partition]] = {}
        errors: dict[Partition, ServiceError] = {}
        for partition in sorted(left):
            state = image.partition(*partition)
            if state is None:  # The topic has been deleted.
                continue
            if (leader := image.node(state.leader_id)) is None:
                errors[partition] = ServiceError(Reason.LEADER_NOT_AVAILABLE, "it has no leader")
            else:
                led.setdefault(leader.node_id, []).append(partition)
        calls = [self._ask_leader(image.nodes[node], outcome, own) for node, own in led.items()]
        for failed in await asyncio.gather(*calls):
            errors.update(failed)
        left.intersection_update(errors)
        if errors:
            (topic_id, number), error = next(iter(errors.items()))
            topic = image.topics[topic_id].name
            raise ServiceError(error.reason, f"partition {number} of {topic}: {error.message}")

    async def _ask_leader(
        self, leader: NodeState, outcome: pb.TransactionOutcome, partitions: Sequence[Partition]
    ) -> dict[Partition, ServiceError]:
        """Return the error of each partition that has failed."""
        keys = [pb.PartitionKey(topic_id=topic, partition=number) for topic, number in partitions]
        request = pb.WriteMarkersRequest(outcome=outcome, partitions=keys)
        stub = pb_grpc.MarkerServiceStub(self._channels.to(leader.node_id, leader.address))
        try:
            response = await self._call(leader, stub.WriteMarkers, request)
        except ServiceError as error:
            return dict.fromkeys(partitions, error)
        return {
            partition: ServiceError(Reason.of_number(result.error), result.message)
            for partition, result in zip(partitions, response.results, strict=True)
            if result.error
        }

    async def _notify_group(self, outcome: pb.TransactionOutcome, group_id: str) -> None:
        image = self._image()
        _, owner = coordinator_of(image, group_id)
        stub = pb_grpc.PendingOffsetsServiceStub(self._channels.to(owner.node_id, owner.address))
        request = pb.EndPendingOffsetsRequest(
            group_id=group_id, outcome=outcome, image_version=image.version
        )
        await self._call(owner, stub.EndPendingOffsets, request)

    async def _call(self, node: NodeState, method: Any, request: Any) -> Any:
        call = forward(method, request, None, self._config.marker_timeout_ms / 1000)
        return await unless_fenced(call, node.node_id, self._image)
