"""Decides whether a transaction may commit a consumer's offsets.

A transaction must contain the output of exactly the records whose offsets it commits. Either the
program names the offsets, or a *block*, ``with producer.transaction(consumer)``, polls and commits
that poll. This module does no I/O.
"""

from collections.abc import Mapping, Sequence

from millstream._client.config import ConsumerConfig
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._client.transaction_input import BLOCK_FORM, misuse, next_moment
from millstream._consumer.commits import as_commit
from millstream._errors import (
    InvalidConfigError,
    InvalidTransactionStateError,
    TransactionAbortedError,
)
from millstream._fetch.partition import FetchedPartition, OffsetAndEpoch
from millstream._fetch.records import ConsumerRecord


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

    def __init__(self, partitions: Mapping[TopicPartition, FetchedPartition]) -> None:
        self._partitions = partitions
        #: True once a producer has used this consumer.
        self.is_attached = False
        #: The records of the open block, or None if there is none.
        self.block: Sequence[ConsumerRecord] | None = None
        # The records of an aborted block, until the next poll.
        self._aborted: Sequence[ConsumerRecord] = ()
        # The moment of the first poll (see ``next_moment``), or 0.
        self._first_poll = 0
        # True from a rewind that took back records until the application polls or seeks.
        self._is_rewound = False
        # Why the application holds records whose offsets cannot be committed, or empty.
        self._conflict = ""

    def check_plain_commit(self) -> None:
        """Raise InvalidTransactionStateError if transactions commit this consumer's offsets."""
        if self.is_attached:
            raise InvalidTransactionStateError(
                "transactions commit this consumer's offsets; commit() would bypass them, and an "
                "abort would then lose the records"
            )

    def attached(self, last_abort: int) -> None:
        """Note that a producer uses this consumer. Its last abort may have dropped output before
        it knew this consumer."""
        self.is_attached = True
        if self._has_uncommitted() and last_abort > self._first_poll:
            self._conflict = (
                "an earlier abort has not rewound the consumer; poll again, to receive its records"
            )

    def partition_ended(self, partition: FetchedPartition) -> None:
        """Note that the partition's next owner will read its uncommitted records again."""
        if partition.has_uncommitted or _offsets_in(self.block or (), partition):
            topic, number = partition.name
            self._conflict = f"the consumer has lost {topic}-{number} after reading records from it"

    def sought(self, partition: FetchedPartition, offset: int | None) -> None:
        """Note that the application chooses a position. Raises InvalidTransactionStateError if it
        skips the record that has aborted a block, and with it the output of earlier records."""
        if offset is not None and offset - 1 in _offsets_in(self._aborted, partition)[1:]:
            raise InvalidTransactionStateError(
                "this seek would also skip the earlier records of the aborted transaction; to skip "
                "one record, catch its exception inside the loop over the block's records"
            )
        self._is_rewound = False

    def polled(self) -> None:
        """Note that a poll begins. Raises InvalidTransactionStateError in a block."""
        if self.block is not None:
            raise misuse(f"the transaction has already polled; read its records: {BLOCK_FORM}")
        self._is_rewound, self._aborted = False, ()
        self._first_poll = self._first_poll or next_moment()

    def check_new_block(self) -> None:
        """Raise InvalidTransactionStateError if a block would commit records besides its own."""
        if self.block is None and self._has_uncommitted():
            raise misuse(
                "the consumer has delivered records that are not committed, and a transaction "
                f"cannot know which of them it covers; let the transaction poll: {BLOCK_FORM}"
            )

    def positions_before(
        self, records: Sequence[ConsumerRecord]
    ) -> list[tuple[FetchedPartition, OffsetAndEpoch]]:
        """Return the positions from which these records of the block are delivered again."""
        if self._conflict:
            return []  # The partitions may have changed, and the abort rewinds them.
        first = {TopicPartition(one.topic, one.partition): one.offset for one in reversed(records)}
        return [(self._partitions[name], OffsetAndEpoch(offset)) for name, offset in first.items()]

    def take(
        self, given: Mapping[TopicPartition, OffsetAndMetadata] | None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return the given offsets, or with None end the block and return the positions. Their
        records count as accounted for.

        Raises TransactionAbortedError or InvalidTransactionStateError.
        """
        if self._conflict:
            raise TransactionAbortedError(self._conflict)
        if self._is_rewound or (given is None and self.block is None):
            raise misuse(
                "an abort has rewound the consumer; discard its earlier records, and poll again"
            )
        if given is None:
            self.block = None
            given = {
                name: as_commit(partition.position)
                for name, partition in self._partitions.items()
                if partition.position is not None and partition.position.offset != partition.sent
            }
        elif self.block is not None:
            raise misuse(
                "transaction(consumer) commits all records that it has polled; to name the offsets "
                "yourself, poll the consumer and use transaction() without it"
            )
        for name in given.keys() & self._partitions.keys():
            partition = self._partitions[name]
            partition.sent = partition.accounted = given[name].offset
        return dict(given)

    def rewinding(self, *, in_poll: bool) -> None:
        """Note that all partitions are about to return to their committed offsets."""
        self._aborted, self.block = self.block or self._aborted, None
        self._conflict = ""
        partitions = self._partitions.values()
        has_records = any(partition.position != partition.processed for partition in partitions)
        if not in_poll and (has_records or self._has_uncommitted()):
            self._is_rewound = True

    def _has_uncommitted(self) -> bool:
        return any(partition.has_uncommitted for partition in self._partitions.values())


def _offsets_in(records: Sequence[ConsumerRecord], partition: FetchedPartition) -> list[int]:
    return [one.offset for one in records if (one.topic, one.partition) == partition.name]
