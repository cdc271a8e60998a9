"""Keeps the newest batches of all logs in memory, so that the followers and consumers at the end
of a log get them without a file read."""

from collections import deque

from millstream_server.storage.model.appends import StagedBatch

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
