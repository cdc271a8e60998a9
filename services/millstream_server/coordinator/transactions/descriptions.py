"""Selects and describes transactional ids for operators. This module does no I/O."""

from millstream.v1 import transaction_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_server.coordinator.shards.state_machine import Moment
from millstream_server.coordinator.transactions.records import Transaction
from millstream_server.coordinator.transactions.shard import TransactionResult, TransactionShard


def select(
    request: pb.ListTransactionsRequest, shard: TransactionShard, now: Moment
) -> TransactionResult[list[tuple[str, Transaction]]]:
    """Reply with the ids of a shard that match the request's filters."""
    states, producer_ids = set(request.states), set(request.producer_ids)
    has_duration = request.HasField("min_duration_ms")
    candidates = shard.active if has_duration else shard.transactions
    return TransactionResult(
        [
            (name, transaction)
            for name, transaction in candidates.items()
            if name not in shard.expired
            and (not states or transaction.phase.state in states)
            and (
                not producer_ids
                or (transaction.marker or transaction.producer).producer_id in producer_ids
            )
            and max(0, now.timeline.age_ms(transaction.started_ms)) >= request.min_duration_ms
        ]
    )


def describe(name: str, transaction: Transaction, image: Image, node_id: int) -> pb.Transaction:
    """Return the description of a transactional id whose coordinator is ``node_id``."""
    partitions = [
        pb.TransactionPartition(
            topic=topic.name if (topic := image.topics.get(topic_id)) else "",
            topic_id=topic_id,
            partition=number,
        )
        for topic_id, number in transaction.partitions
    ]
    return pb.Transaction(
        transactional_id=name,
        state=transaction.phase.state,
        producer=(transaction.marker or transaction.producer).message(),
        timeout_ms=transaction.timeout_ms,
        start_timestamp_ms=transaction.started_ms if transaction.is_active else None,
        update_timestamp_ms=transaction.updated_ms,
        partitions=sorted(partitions, key=lambda it: (it.topic, it.topic_id, it.partition)),
        group_ids=sorted(transaction.group_ids),
        coordinator_id=node_id,
    )
