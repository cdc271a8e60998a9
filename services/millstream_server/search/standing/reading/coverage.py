"""Tracks which records one query has counted, and explains what a window lacks. No I/O.

A window is complete if it has every record that was readable in the first round at or after its
end. Later records still count, but a window does not wait for them.
"""

from collections.abc import Iterator

from msgspec import Struct

from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.standing.arrivals.ranges import LineSelection
from millstream_server.search.standing.reading.partitions import (
    NEVER_MS,
    ReadFailure,
    StandingPartition,
)
from millstream_server.search.standing.windows.model import WindowGap


class StandingChunk(Struct, eq=False):
    """Records that have yet to be counted."""

    partition: StandingPartition
    offsets: range
    #: Only records with these timestamps are wanted.
    times_ms: range
    #: No wanted record counts at a later time.
    bound_ms: int
    #: Only the windows that end after this time wait for the chunk.
    after_ms: int
    #: The records were appended after the query had begun to read the partition.
    is_new: bool
    failure: ReadFailure | None = None
    is_archived: bool = False
    selection: LineSelection = LineSelection()

    def concerns(self, start_ms: int, end_ms: int) -> bool:
        """True if a window must wait for this chunk."""
        return self.after_ms < end_ms and self.bound_ms >= start_ms


class PartitionCursor(Struct):
    """The records of a partition that have been counted, or are in pending chunks."""

    #: The position of the partition in ``Coverage.partitions``.
    index: int
    #: They have lower offsets than this.
    offset: int | None = None
    #: They suffice for the windows that end by this time.
    covered_ms: int = NEVER_MS
    #: The number of pending chunks with new records.
    new_chunks: int = 0


class Coverage:
    """The progress of one query."""

    def __init__(self) -> None:
        self.partitions: list[StandingPartition] = []
        self.cursors: dict[StandingPartition, PartitionCursor] = {}
        self.pending: dict[StandingChunk, None] = {}
        # The period in which lines were lost, and the latest reason.
        self._loss: tuple[int, int, str] | None = None

    def include(self, partition: StandingPartition) -> None:
        """Begin to read a partition, unless that has already begun."""
        if partition not in self.cursors:
            self.cursors[partition] = PartitionCursor(len(self.partitions))
            self.partitions.append(partition)

    def expect(self, chunk: StandingChunk) -> None:
        """Add a pending chunk."""
        self.pending[chunk] = None
        self.cursors[chunk.partition].new_chunks += chunk.is_new

    def finish(self, chunk: StandingChunk) -> None:
        """Remove a pending chunk."""
        del self.pending[chunk]
        self.cursors[chunk.partition].new_chunks -= chunk.is_new

    def lose(self, first_ms: int, last_ms: int, message: str) -> None:
        """Note that some lines of a period can never be counted."""
        if self._loss is not None:
            first_ms = min(first_ms, self._loss[0])
            last_ms = max(last_ms, self._loss[1])
        self._loss = first_ms, last_ms, message

    def age(self, oldest_start_ms: int) -> None:
        """Forget a loss that no window overlaps any longer."""
        if self._loss is not None and self._loss[1] < oldest_start_ms:
            self._loss = None

    @property
    def is_reading_stored(self) -> bool:
        """True while chunks of stored records are pending, other than those that fail."""
        return any(not chunk.is_new and chunk.failure is None for chunk in self.pending)

    def is_waiting(self, start_ms: int, end_ms: int, round_ms: int, patience_ms: int) -> bool:
        """True if a window waits for a read that has not been failing for ``patience_ms``."""

        def is_hopeful(failure: ReadFailure | None) -> bool:
            return failure is None or failure.duration_ms < patience_ms

        return any(
            chunk.concerns(start_ms, end_ms) and is_hopeful(chunk.failure) for chunk in self.pending
        ) or any(
            partition.polled_ms < round_ms and is_hopeful(partition.failure)
            for partition in self.partitions
        )

    def gaps(self, start_ms: int, end_ms: int) -> Iterator[WindowGap]:
        """Yield the reasons why a window may lack lines."""
        for partition, cursor in self.cursors.items():
            if cursor.covered_ms >= end_ms:
                continue
            if partition.failure is None and partition.visible_ms < end_ms <= partition.polled_ms:
                yield WindowGap("transaction", _transaction_message(partition))
            else:
                yield _unread(partition, partition.failure, is_new=cursor.offset is not None)
        for chunk in self.pending:
            if chunk.concerns(start_ms, end_ms):
                yield _unread(chunk.partition, chunk.failure, is_new=chunk.is_new)
        if self._loss is not None and self._loss[0] < end_ms and self._loss[1] >= start_ms:
            yield WindowGap("lost", self._loss[2])


def _transaction_message(partition: StandingPartition) -> str:
    """Explain that an open transaction hides lines."""
    return (
        f"an open transaction hides the newest lines of {as_code(partition.name)}; see "
        f"`millstream transaction list --topic {partition.place.topic}`"
    )


def _unread(
    partition: StandingPartition, failure: ReadFailure | None, *, is_new: bool
) -> WindowGap:
    if failure is not None:
        return WindowGap(
            "unavailable", f"{as_code(partition.name)} cannot be read: {failure.message}"
        )
    if is_new:
        return WindowGap(
            "behind", f"the newest lines of {as_code(partition.name)} have not been read yet"
        )
    return WindowGap(
        "loading", f"the stored lines of {as_code(partition.name)} are still being read"
    )
