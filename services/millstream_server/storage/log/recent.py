"""Keeps the newest batches of all logs in memory, so that the followers and consumers at the end
of a log get them without a file read."""

from collections import deque

from millstream_server.storage.model.appends import StagedBatch
from millstream_server.storage.model.run import BatchRun

# The approximate memory that a kept batch needs in addition to its frame.
_OVERHEAD_BYTES = 600

#: The kept batches of one log, by base offset.
BatchesByOffset = dict[int, StagedBatch]


class RecentBatches:
    """The memory budget that the logs of a directory share. The oldest batch is dropped first. Use
    it only on the event loop."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_left = bytes_max
        self._kept: deque[tuple[BatchesByOffset, StagedBatch]] = deque()

    def keep(self, of_log: BatchesByOffset, batch: StagedBatch) -> None:
        """Add a batch to ``of_log`` until newer batches need its memory."""
        of_log[batch.base_offset] = batch
        self._kept.append((of_log, batch))
        self._bytes_left -= len(batch.frame) + _OVERHEAD_BYTES
        while self._bytes_left < 0:
            of_log, batch = self._kept.popleft()
            of_log.pop(batch.base_offset, None)
            self._bytes_left += len(batch.frame) + _OVERHEAD_BYTES

    def clear(self) -> None:
        """Drop all batches."""
        for of_log, batch in self._kept:
            of_log.clear()
            self._bytes_left += len(batch.frame) + _OVERHEAD_BYTES
        self._kept.clear()


def join_recent(
    of_log: BatchesByOffset, offset: int, bytes_max: int, end_offset: int
) -> BatchRun | None:
    """Return the consecutive batches from ``offset`` that fit, or None if there are none."""
    frames, has_kafka, next_offset = [], False, offset
    while (batch := of_log.get(next_offset)) is not None and batch.next_offset <= end_offset:
        bytes_max -= len(batch.frame)
        if bytes_max < 0:
            break
        frames.append(batch.frame)
        has_kafka |= batch.is_kafka
        next_offset = batch.next_offset
    return BatchRun(b"".join(frames), offset, next_offset, has_kafka, offset) if frames else None
