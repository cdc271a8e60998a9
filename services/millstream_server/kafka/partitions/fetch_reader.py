"""Fills the partitions of one Fetch response with records, within the request's byte limits."""

from collections import deque
from collections.abc import Iterable
from functools import partial

from msgspec import Struct

from millstream_protocol.errors import ServiceError
from millstream_server.broker.replicas.reader import KafkaBatches, Reader
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.isolation import Isolation
from millstream_server.kafka.protocol.messages import fetch

# The most that one request may read on the event loop. Tiny batches take a few milliseconds.
_AT_ONCE_BYTES = 128 * 1024
# Small batches are converted on the event loop until the response has this size.
_CONVERTED_AT_ONCE_BYTES = 8 * 1024


class WantedPartition(Struct):
    """A requested partition that this broker can serve, and its part of the response."""

    replica: Replica
    offset: int
    bytes_max: int
    result: fetch.PartitionData
    # Why the archive could not be read. The request keeps waiting for its other partitions, which
    # also slows down the clients that retry without a pause.
    error: ServiceError | None = None

    def prepare(self, reader: Reader) -> bool:
        """Return True if the records can be read without waiting for the archive."""
        try:
            return self.error is None and reader.prepare(self.replica, self.offset)
        except ServiceError as error:
            self.error = error
            return False


class FetchReader:
    """Reads the partitions in the given order, until the response is full."""

    def __init__(
        self,
        reader: Reader,
        isolation: Isolation,
        wanted: Iterable[WantedPartition],
        bytes_max: int,
    ) -> None:
        self._reader = reader
        self._isolation = isolation
        self._left = deque(
            [
                partition
                for partition in wanted
                if partition.offset < reader.end_offset(partition.replica, isolation)
            ]
        )
        self._bytes_max = max(1, bytes_max)
        self._bytes = 0
        self.served: list[Replica] = []
        self._discarded: list[WantedPartition] = []
        self.failed: list[tuple[WantedPartition, ServiceError]] = []
        if reader.archived is not None:
            unread = self._left
            self._left = deque(partition for partition in unread if partition.prepare(reader))
            self.failed = [(partition, partition.error) for partition in unread if partition.error]

    def at_once(self) -> bool:
        """Read partitions on the event loop until one needs a thread. Return True if none did."""
        reader = self._reader
        isolation = self._isolation
        read = self._reader.read_kafka_quickly
        while self._left and self._bytes < self._bytes_max:
            partition = self._left[0]
            replica = partition.replica
            offset = partition.offset
            allowed = _AT_ONCE_BYTES - self._bytes
            if reader.readable_bytes(replica, isolation, offset) > allowed:
                return False
            size = max(1, min(partition.bytes_max, self._bytes_max - self._bytes, allowed))
            may_convert = self._bytes < _CONVERTED_AT_ONCE_BYTES
            try:
                batches = reader.read_now(
                    replica, offset, read, replica, isolation, offset, size, may_convert
                )
            except ServiceError as error:
                self.failed.append((partition, error))
            else:
                if batches is None:
                    return False
                self._add(partition, batches)
            self._left.popleft()
        return True

    async def on_threads(self) -> None:
        """Read the remaining partitions on the thread pool."""
        reader = self._reader
        while self._left and self._bytes < self._bytes_max:
            partition = self._left.popleft()
            size = max(1, min(partition.bytes_max, self._bytes_max - self._bytes))
            job = partial(
                reader.read_kafka, partition.replica, self._isolation, partition.offset, size
            )
            try:
                self._add(
                    partition,
                    await reader.read_on_pool(partition.replica, partition.offset, job, _size_of),
                )
            except ServiceError as error:
                self.failed.append((partition, error))

    def left_out(self) -> list[Replica]:
        """Return the partitions whose records did not fit into the response."""
        return [partition.replica for partition in (*self._discarded, *self._left)]

    def _add(self, partition: WantedPartition, batches: KafkaBatches) -> None:
        """Add batches to the response if they fit. The first batches of a response may exceed its
        limit, so that a client can read every batch (KIP-74)."""
        pieces, next_offset, aborted = batches
        size = sum(map(len, pieces))
        if not self._bytes or self._bytes + size <= self._bytes_max:
            self.served.append(partition.replica)
            partition.result.records = pieces
            if aborted:
                partition.result.aborted_transactions = [
                    fetch.AbortedTransaction(each.producer_id, each.first_offset)
                    for each in aborted
                ]
            partition.replica.counters.bytes_out += size
            partition.replica.counters.records_out += next_offset - partition.offset
        else:
            self._discarded.append(partition)
        self._bytes += size


def _size_of(batches: KafkaBatches) -> int:
    return sum(map(len, batches[0]))
