"""Finds and aborts hanging transactions: those that are open in a partition, but that no
coordinator will end (KIP-664).

The check asks the partition leaders, then the coordinators, and then the leaders again. A
coordinator stores a partition before the transaction's first batch is appended there, and keeps it
until the marker is written. If both responses of the leader contain a transaction, a coordinator
that will end it must therefore have listed it in between.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import Any

from millstream.v1 import transaction_service_pb2 as public_pb
from millstream_metadata.image import Image, NodeState, TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_protocol.v1.transaction_services_pb2_grpc import MarkerServiceStub
from millstream_server.cluster.coordinators import retry_while
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.cluster.topic_lookup import topic_by_name
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.runtime.network.channels import Dial, NodeChannels, dial_plaintext
from millstream_server.runtime.rpc.forwarding import forward

_Partition = tuple[bytes, int]
_UNFINISHED = (
    public_pb.TRANSACTION_STATE_ONGOING,
    public_pb.TRANSACTION_STATE_PREPARE_COMMIT,
    public_pb.TRANSACTION_STATE_PREPARE_ABORT,
)
# How long a query is repeated while a leader changes, or while a broker's image differs from ours.
_WAIT_S = dict.fromkeys(
    (
        Reason.NOT_LEADER,
        Reason.LEADER_NOT_AVAILABLE,
        Reason.UNKNOWN_TOPIC,
        Reason.UNKNOWN_PARTITION,
    ),
    5.0,
)
_CALL_TIMEOUT_S = 15.0
_BARRIER_TIMEOUT_MS = 5_000


class HangingTransactions:
    """Compares the partitions with the coordinators. The caller checks the client's permissions.

    Every method raises ServiceError, also if a leader or a coordinator does not respond. No error
    names a transactional id.
    """

    def __init__(
        self,
        plane: MetadataPlane,
        coordinators: TransactionCoordinators,
        dial: Dial = dial_plaintext,
    ) -> None:
        self._plane = plane
        self._coordinators = coordinators
        self._channels = NodeChannels(dial)

    async def close(self) -> None:
        """Close the connections; calls in flight fail."""
        await self._channels.close()

    async def find(
        self, names: Sequence[str], is_visible: Callable[[str], bool]
    ) -> list[public_pb.OpenTransaction]:
        """Return the hanging transactions of the named topics, or without names, of all visible
        topics. The result is sorted by topic, partition and start offset."""
        image = await self._plane.read_barrier(timeout_ms=_BARRIER_TIMEOUT_MS)
        topics = [topic_by_name(image, name) for name in dict.fromkeys(names)] or [
            topic for topic in image.topics.values() if is_visible(topic.name)
        ]
        partitions = [
            (topic.topic_id, partition.number)
            for topic in topics
            if not topic.internal
            for partition in topic.partitions
        ]
        hanging = await self._hanging_among(await self._open_in(partitions))
        return sorted(
            hanging,
            key=lambda transaction: (
                transaction.partition.topic,
                transaction.partition.partition,
                transaction.start_offset,
            ),
        )

    async def abort(self, topic: str, number: int, start_offset: int) -> public_pb.OpenTransaction:
        """Abort the hanging transaction that starts at an offset of a partition, and return it."""
        return await self._abort(
            topic,
            number,
            lambda transaction: transaction.start_offset == start_offset,
            f"that starts at offset {start_offset}",
        )

    async def abort_by_producer(
        self, topic: str, number: int, producer: public_pb.ProducerEpoch
    ) -> public_pb.OpenTransaction:
        """Abort and return the hanging transaction of a producer id and epoch in a partition."""
        return await self._abort(
            topic,
            number,
            lambda transaction: transaction.producer == producer,
            f"of producer {producer.producer_id} with epoch {producer.epoch}",
        )

    async def _abort(
        self,
        name: str,
        number: int,
        matches: Callable[[public_pb.OpenTransaction], bool],
        described: str,
    ) -> public_pb.OpenTransaction:
        topic = topic_by_name(await self._plane.read_barrier(timeout_ms=_BARRIER_TIMEOUT_MS), name)
        if not 0 <= number < len(topic.partitions):
            raise ServiceError(
                Reason.UNKNOWN_PARTITION,
                f"topic {name!r} has no partition {number}",
                {"topic": name, "partition": str(number)},
            )
        found = [
            transaction
            for transaction in await self._open_in([(topic.topic_id, number)])
            if matches(transaction)
        ]
        if not found:
            raise ServiceError(
                Reason.INVALID_TRANSACTION_STATE,
                f"partition {name}-{number} has no open transaction {described}",
            )
        if not await self._hanging_among(found):
            raise ServiceError(
                Reason.INVALID_TRANSACTION_STATE,
                f"the transaction of producer {found[0].producer.producer_id} in partition "
                f"{name}-{number} is not hanging: its coordinator will end it",
            )
        await self._write_abort_marker(topic, found[0])
        return found[0]

    async def _write_abort_marker(
        self, topic: TopicState, hanging: public_pb.OpenTransaction
    ) -> None:
        number = hanging.partition.partition
        request = pb.WriteMarkersRequest(
            outcome=pb.TransactionOutcome(
                producer_id=hanging.producer.producer_id, producer_epoch=hanging.producer.epoch
            ),
            partitions=[pb.PartitionKey(topic_id=topic.topic_id, partition=number)],
            hanging_start_offset=hanging.start_offset,
        )
        leader = _leader_of(self._plane.image, topic, number)
        (result,) = (await self._call(leader, "WriteMarkers", request)).results
        if result.error:
            raise ServiceError(Reason.of_number(result.error), result.message)

    async def _hanging_among(
        self, found: Sequence[public_pb.OpenTransaction]
    ) -> list[public_pb.OpenTransaction]:
        if not found:
            return []
        request = public_pb.ListTransactionsRequest(
            states=_UNFINISHED,
            producer_ids={transaction.producer.producer_id for transaction in found},
        )
        # A marker ends the producer's open transaction whatever its epoch, so epochs do not count.
        awaited = {
            (transaction.producer.producer_id, _key(partition))
            for transaction in await self._coordinators.list(request)
            for partition in transaction.partitions
        }
        suspects = {
            _identity(transaction)
            for transaction in found
            if (transaction.producer.producer_id, _key(transaction.partition)) not in awaited
        }
        still_open = await self._open_in({partition for partition, _, _ in suspects})
        return [transaction for transaction in still_open if _identity(transaction) in suspects]

    async def _open_in(self, partitions: Collection[_Partition]) -> list[public_pb.OpenTransaction]:
        """Ask the leaders for their open transactions. Deleted topics are skipped."""
        # Without this topic, no producer has begun a transaction.
        if not self._plane.image.transaction_shards:
            return []

        async def attempt() -> list[public_pb.OpenTransaction]:
            image = self._plane.image
            led: dict[int, list[pb.PartitionKey]] = {}
            for topic_id, number in partitions:
                if (topic := image.topics.get(topic_id)) is not None:
                    keys = led.setdefault(_leader_of(image, topic, number).node_id, [])
                    keys.append(pb.PartitionKey(topic_id=topic_id, partition=number))
            calls = (
                self._call(
                    image.nodes[node_id],
                    "ListOpenTransactions",
                    pb.ListOpenTransactionsRequest(partitions=keys),
                )
                for node_id, keys in led.items()
            )
            return [
                transaction
                for part in await asyncio.gather(*calls)
                for transaction in part.transactions
            ]

        return await retry_while(attempt, _WAIT_S)

    async def _call(self, leader: NodeState, method: str, request: Any) -> Any:
        stub = MarkerServiceStub(self._channels.to(leader.node_id, leader.address))
        call = forward(getattr(stub, method), request, None, _CALL_TIMEOUT_S)
        return await unless_fenced(call, leader.node_id, lambda: self._plane.image)


def _leader_of(image: Image, topic: TopicState, number: int) -> NodeState:
    leader = image.node(topic.partitions[number].leader_id)
    if leader is None:
        raise ServiceError(
            Reason.LEADER_NOT_AVAILABLE,
            f"partition {topic.name}-{number} has no leader",
            {"topic": topic.name, "partition": str(number)},
        )
    return leader


def _key(partition: public_pb.TransactionPartition) -> _Partition:
    return partition.topic_id, partition.partition


def _identity(transaction: public_pb.OpenTransaction) -> tuple[_Partition, int, int]:
    return _key(transaction.partition), transaction.producer.producer_id, transaction.start_offset
