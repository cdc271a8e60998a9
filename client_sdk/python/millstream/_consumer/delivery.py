"""Delivers records to the application, and tracks which of them it has processed.

Records count as processed when the application asks for more. During an iteration, every record
except the last one counts as processed. This module does no I/O.
"""

from collections.abc import Container, Iterator
from functools import partial
from typing import Any

from millstream._client.offsets import TopicPartition
from millstream._fetch.decode import decode_columns, decode_to_arrow
from millstream._fetch.fetcher import DecodeColumns, Fetcher
from millstream._fetch.partition import FetchedPartition, OffsetAndEpoch, RecordChunk
from millstream._fetch.records import ConsumerBatch, ConsumerRecord

Records = dict[TopicPartition, list[ConsumerRecord]]


class RecordDelivery:
    """The chunk being delivered, and the partitions that delivered records since the last poll."""

    def __init__(self, fetcher: Fetcher) -> None:
        self._fetcher = fetcher
        # The records that the application is reading. The blocking consumer takes them in its own
        # thread.
        self.chunk: RecordChunk | None = None
        # The partition of the last record, if the application reads single records.
        self.iterated: FetchedPartition | None = None
        self._touched: dict[TopicPartition, FetchedPartition] = {}
        # The chunks that this poll has taken, in order, each with the position after it.
        self._taken: list[tuple[FetchedPartition, list[ConsumerRecord], OffsetAndEpoch]] = []

    @property
    def has_ready(self) -> bool:
        """True if there may be records to deliver."""
        ready = self._fetcher.ready
        return self.chunk is not None or bool(
            ready and any(partition.deliverable for partition in ready)
        )

    def uncommitted(self) -> set[TopicPartition]:
        """Return the partitions with delivered records that are not committed."""
        partitions = self._fetcher.partitions.copy()
        names = {name for name, partition in partitions.items() if partition.has_uncommitted}
        chunk = self.chunk
        count = 0 if chunk is None else chunk.delivered()
        if chunk and count and chunk.records[count - 1].offset >= chunk.partition.accounted:
            names.add(chunk.partition.name)
        return names

    def mark_processed(self) -> None:
        """Record that the application has processed all delivered records."""
        if self.chunk is not None:
            self.update_position()
        for partition in self._touched.values():
            partition.processed = partition.position
        self._touched.clear()
        self._taken.clear()

    def update_position(self) -> None:
        """Update the position of the partition whose chunk is being delivered."""
        chunk = self.chunk
        if chunk is None:
            return
        delivered = chunk.delivered()
        self._delivered(chunk, delivered)
        if delivered == len(chunk.records):
            self.chunk = None

    def _delivered(self, chunk: RecordChunk, count: int) -> None:
        if not count:
            return
        partition = chunk.partition
        done = max(min(chunk.processed, count), count - 1 if chunk.one_by_one else 0)
        if done:
            processed = chunk.position_at(done)
            if partition.processed is None or processed.offset > partition.processed.offset:
                partition.processed = processed
        partition.position = chunk.position_at(count)
        partition.delivered_end = chunk.records[count - 1].offset + 1
        if done and len(self._touched) > 1:
            # The blocking consumer has asked for more without a poll, so its last list is finished.
            self._mark_others_processed(partition)
        self._touched[partition.name] = partition

    def _mark_others_processed(self, current: FetchedPartition) -> None:
        for partition in self._touched.values():
            if partition is not current:
                partition.processed = partition.position
        self._touched.clear()

    def withdraw(self, names: Container[TopicPartition] | None = None) -> None:
        """Stop delivering the current chunk if it belongs to one of these partitions.

        None stands for all partitions. The remaining records are delivered later, if the partition
        stays assigned.
        """
        chunk = self.chunk
        if chunk is None or (names is not None and chunk.partition.name not in names):
            return
        self.chunk = None
        rest = chunk.withdraw()
        self._delivered(chunk, len(chunk.records) - len(rest))
        if rest:
            partition = chunk.partition
            self._fetcher.put_back(partition, RecordChunk(partition, rest, chunk.next_position))

    def undo(self) -> None:
        """Rewind to the last processed records, so that the later ones are delivered again."""
        self.withdraw()
        for partition, records, after in reversed(self._taken):
            self._fetcher.put_back(partition, RecordChunk(partition, records, after))
            partition.position = partition.processed
            self._touched.pop(partition.name, None)
        self._taken.clear()
        # Records that were taken as columns are fetched again.
        for partition in self._touched.values():
            if partition.processed is not None:
                self._fetcher.seek(partition, partition.processed)
        self._touched.clear()

    def hold_last(self, record: ConsumerRecord) -> RecordChunk | None:
        """Take back the last record of an iteration, and hold its partition at that record.

        Returns None if the partition is no longer read, or is read from another position.
        """
        self.withdraw()
        partition = self._touched.pop(TopicPartition(record.topic, record.partition), None)
        if partition is None or partition.position is None:
            return None
        chunk = RecordChunk(partition, [record], partition.position)
        self._fetcher.hold(chunk)
        return chunk

    def abandon(self) -> None:
        """Like ``undo``, for a poll that was interrupted at any point while it took records."""
        self.chunk = None
        self._touched.clear()
        self._taken.clear()
        self._fetcher.refetch_unprocessed()

    def forget(self, name: TopicPartition) -> None:
        """Stop delivering a partition that is no longer read, or is read from another position."""
        self.withdraw((name,))
        self._touched.pop(name, None)
        self._taken = [taken for taken in self._taken if taken[0].name != name]

    def take_exactly(self, count: int) -> Records | None:
        """Like ``take``, but return None until ``count`` records are ready, or an error follows."""
        return self.take(count) if self._fetcher.decode_ahead(count, self.chunk) else None

    def take(self, records_max: int) -> Records | None:
        """Return up to ``records_max`` records, grouped by partition, or None if none is ready."""
        out: Records = {}
        self.iterated = None
        left = records_max
        while left > 0:
            chunk = self.chunk or self._next()
            if chunk is None:
                break
            records = chunk.take(left)
            left -= len(records)
            self.update_position()
            if records:
                partition = chunk.partition
                out.setdefault(partition.name, []).extend(records)
                if partition.position is not None:
                    self._taken.append((partition, records, partition.position))
        return out or None

    def take_columns(self) -> ConsumerBatch[Any] | None:
        """Return the rest of one batch as columns, or None if no records are ready."""
        taken: ConsumerBatch[Any] | None = self._take_columns(decode_columns)[0]
        return taken

    def take_batches(
        self, records_max: int, *, keys: bool, headers: bool
    ) -> list[ConsumerBatch[Any]]:
        """Return whole batches as columns. Stops once they have ``records_max`` records, or once
        their size exceeds the fetcher's ``delivery_bytes``."""
        decode = partial(decode_columns, keys=keys, headers=headers)
        batches = []
        left, bytes_left = records_max, self._fetcher.delivery_bytes
        while left > 0 and bytes_left >= 0:
            batch, size = self._take_columns(decode, left)
            if batch is None:
                break
            batches.append(batch)
            left -= len(batch)
            bytes_left -= size
        return batches

    def take_arrow(self) -> Any:
        """Like ``take_columns``, but return a ``pyarrow.RecordBatch``."""
        return self._take_columns(decode_to_arrow)[0]

    def _take_columns(self, decode: DecodeColumns, combined_max: int = 0) -> tuple[Any, int]:
        """Return the next columns or None, and the size of their payloads."""
        self.withdraw()
        self.iterated = None
        taken = self._fetcher.next_columns(decode, combined_max)
        if taken is None:
            return None, 0
        partition, columns, position, size = taken
        partition.position, partition.delivered_end = position, position.offset
        self._touched[partition.name] = partition
        return columns, size

    def iterate(self) -> Iterator[ConsumerRecord] | None:
        """Return an iterator over the next records, or None if no records are ready.

        The iterator stops early if the records are withdrawn.
        """
        chunk = self._next()
        if chunk is None:
            return None
        chunk.one_by_one = True
        self._touched[chunk.partition.name] = self.iterated = chunk.partition
        return chunk.iterator

    def _next(self) -> RecordChunk | None:
        if self.chunk is not None:
            self.update_position()
        if self.chunk is None and self._fetcher.ready:
            self.chunk = self._fetcher.next_chunk()
        return self.chunk
