"""The offsets that a group has in transactions whose outcome has not arrived yet.

If two Kafka transactions commit an offset for one partition, the offset that was added last wins. A
pending offset keeps both the committed offset and the group from expiring. If an unclean election
truncates the log that the group reads, a pending offset moves back to the log end offset. If such
an election loses the outcome, the producer's next outcome discards the offset.
"""

from collections.abc import Collection, Mapping

from millstream_server.coordinator.groups.state.records import Partition, PendingOffset

# (producer id, transaction number)
Transaction = tuple[int, int]


class PendingOffsets:
    """The pending offsets of one group, by partition and by producer id. Only ``apply`` changes
    them."""

    __slots__ = ("_by_partition", "_by_producer", "_count")

    def __init__(self) -> None:
        self._by_partition: dict[Partition, dict[int, PendingOffset]] = {}
        self._by_producer: dict[int, dict[Partition, PendingOffset]] = {}
        self._count = 0

    def __len__(self) -> int:
        return self._count

    @property
    def partitions(self) -> Collection[Partition]:
        """The partitions that have a pending offset."""
        return self._by_partition.keys()

    def of_partition(self, partition: Partition) -> Mapping[int, PendingOffset]:
        """Return the pending offsets of a partition, by producer id."""
        return self._by_partition.get(partition, {})

    def of_producer(self, producer_id: int) -> Mapping[Partition, PendingOffset]:
        """Return the pending offsets of a producer."""
        return self._by_producer.get(producer_id, {})

    def transactions(self, partitions: Collection[Partition] | None) -> set[Transaction]:
        """Return the transactions that have an offset for one of these partitions, or for any
        partition if ``partitions`` is None."""
        return {
            (producer_id, pending.transaction_number)
            for partition in (self.partitions if partitions is None else partitions)
            for producer_id, pending in self.of_partition(partition).items()
        }

    def has(self, transaction: Transaction) -> bool:
        """Return True if a transaction has a pending offset."""
        producer_id, number = transaction
        return any(
            pending.transaction_number == number
            for pending in self.of_producer(producer_id).values()
        )

    def apply(self, partition: Partition, producer_id: int, value: PendingOffset | None) -> None:
        """Apply the record of a pending offset."""
        self._count += (value is not None) - (partition in self.of_producer(producer_id))
        of_partition = self._by_partition.setdefault(partition, {})
        of_producer = self._by_producer.setdefault(producer_id, {})
        if value is not None:
            of_partition[producer_id] = of_producer[partition] = value
            return
        of_partition.pop(producer_id, None)
        of_producer.pop(partition, None)
        if not of_partition:
            del self._by_partition[partition]
        if not of_producer:
            del self._by_producer[producer_id]
