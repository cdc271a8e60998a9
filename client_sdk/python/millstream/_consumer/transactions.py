"""Decides whether a transaction may commit a consumer's offsets.

A transaction must contain the output of exactly the records whose offsets it commits. This module
detects the cases in which it would not, and does no I/O.
"""

from collections.abc import Mapping

from millstream._client.config import ConsumerConfig
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._consumer.commits import as_commit
from millstream._errors import (
    InvalidConfigError,
    InvalidTransactionStateError,
    TransactionAbortedError,
)
from millstream._fetch.partition import Partition


def check_config(config: ConsumerConfig) -> None:
    """Raise InvalidConfigError unless only transactions would commit the consumer's offsets."""
    if not config.group_id:
        raise InvalidConfigError("a consumer needs group.id to commit offsets in a transaction")
    if config.enable_auto_commit:
        raise InvalidConfigError(
            "a consumer needs enable.auto.commit=false to commit offsets in a transaction, or it "
            "would also commit the records of aborted transactions"
        )


class TransactionOffsets:
    """Tracks the records that the application has received and no transaction has accounted for."""

    def __init__(self, partitions: Mapping[TopicPartition, Partition]) -> None:
        self._partitions = partitions
        # The moment of the first poll (see ``next_moment``), or 0.
        self.first_poll = 0
        # True from a rewind that took back records until the application polls or seeks.
        self.rewound = False
        # Why the application holds records whose offsets cannot be committed, or empty.
        self._conflict = ""
        self._is_attached = False

    def check_plain_commit(self) -> None:
        """Raise InvalidTransactionStateError if transactions commit this consumer's offsets."""
        if self._is_attached:
            raise InvalidTransactionStateError(
                "transactions commit this consumer's offsets; commit() would bypass them, and an "
                "abort would then lose the records"
            )

    def attached(self, last_abort: int) -> None:
        """Note that a producer uses this consumer. Its last abort may have dropped output before
        it knew this consumer."""
        self._is_attached = True
        has_records = any(map(_has_unsent_records, self._partitions.values()))
        if has_records and last_abort > self.first_poll:
            self._conflict = "an earlier transaction was aborted without rewinding the consumer"

    def partition_ended(self, partition: Partition) -> None:
        """Note that the partition's next owner will read its unsent records again."""
        if _has_unsent_records(partition):
            topic, number = partition.name
            self._conflict = f"the consumer has lost {topic}-{number} after reading records from it"

    def take(
        self, given: Mapping[TopicPartition, OffsetAndMetadata] | None, *, in_poll: bool
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the offsets for a transaction, and count their records as accounted for.

        ``in_poll`` is true in a rebalance listener. The application has not received the records of
        that poll yet. Raises TransactionAbortedError or InvalidTransactionStateError.
        """
        if self._conflict:
            raise TransactionAbortedError(self._conflict)
        if self.rewound:
            error = InvalidTransactionStateError(
                "an abort has rewound the consumer; discard its earlier records, and poll again"
            )
            error.abortable = True
            raise error
        offsets = dict(given or {})
        for name, partition in self._partitions.items():
            position = partition.processed if in_poll else partition.position
            if given is None and position is not None and position.offset != partition.sent:
                offsets[name] = as_commit(position)
            if name in offsets:
                partition.sent = partition.accounted = offsets[name].offset
        return offsets

    def rewinding(self, *, in_poll: bool) -> None:
        """Note that all partitions are about to return to their committed offsets."""
        partitions = self._partitions.values()
        has_records = any(one.position != one.processed for one in partitions)
        # A poll that is in progress still returns the records that it has taken.
        stale = in_poll and has_records
        self._conflict = "the consumer was rewound while it returned records" if stale else ""
        self.rewound = self.rewound or (not in_poll and (has_records or self._has_unsent()))

    def _has_unsent(self) -> bool:
        return any(map(_has_unsent_records, self._partitions.values()))


def _has_unsent_records(partition: Partition) -> bool:
    """True if the application has received records whose offsets it has not committed or sent."""
    position = partition.position
    is_committed = position is not None and position.offset == partition.committed
    return not (partition.is_accounted or is_committed)
