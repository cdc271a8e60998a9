"""The immutable results of the admin methods for transactions."""

from dataclasses import dataclass

from millstream._client.offsets import TopicPartition


@dataclass(frozen=True, slots=True)
class TransactionInfo:
    """A transactional id with its current or last transaction.

    ``state`` is "empty", "ongoing", "prepare_commit", "prepare_abort", "complete_commit" or
    "complete_abort". In the two "prepare" states, the outcome is decided and the coordinator is
    writing the markers. ``start_timestamp_ms`` is None in the states without an unfinished
    transaction. ``partitions`` and ``group_ids`` omit deleted topics, and everything that the
    client may not describe.
    """

    transactional_id: str
    state: str
    producer_id: int
    producer_epoch: int
    timeout_ms: int
    start_timestamp_ms: int | None
    update_timestamp_ms: int
    partitions: tuple[TopicPartition, ...]
    group_ids: tuple[str, ...]
    coordinator_id: int


@dataclass(frozen=True, slots=True)
class HangingTransaction:
    """A transaction that is open in a partition, but that no coordinator will end.

    Consumers with the isolation level "read_committed" stop at ``start_offset``.
    """

    topic: str
    partition: int
    producer_id: int
    producer_epoch: int
    start_offset: int
    start_timestamp_ms: int
