"""The transactions that hold back a log's last stable offset."""

from collections import deque
from threading import Lock

from millstream_server.storage.model.producers import ProducerState, ProducerTable, TransactionStart


class UnstableTransactions:
    """The transactions of a log that are open, or whose marker is not below the high watermark.

    The log reports each transactional batch when it stages the batch, so this state is never behind
    the high watermark. Any thread may call the methods.
    """

    def __init__(self, producers: ProducerTable) -> None:
        """Of a producer's markers, only the last one can still be uncommitted, because its next
        transaction waits for that marker. The producer state is therefore enough to begin with."""
        starts: list[TransactionStart] = []
        ends: list[tuple[int, int]] = []
        for state in producers.transactional():
            if state.open is not None:
                starts.append(state.open)
            if state.marker is not None and (ended := state.marker.ended) is not None:
                starts.append(ended)
                ends.append((state.marker.offset, ended.start_offset))
        # The transactions by their start offset, in ascending order. Empty in most logs.
        self.starts = {start.start_offset: start for start in sorted(starts)}
        # The marker offset and the start offset of those that have ended, in ascending order.
        self._ends = deque(sorted(ends))
        self._lock = Lock()

    def note(self, state: ProducerState, base_offset: int) -> None:
        """Record a transactional batch or a marker, given its producer's state after it."""
        with self._lock:
            if state.open is not None:
                self.starts[state.open.start_offset] = state.open
            elif state.marker is not None and state.marker.ended is not None:
                self._ends.append((base_offset, state.marker.ended.start_offset))

    def release(self, high_watermark: int) -> None:
        """Forget the transactions whose marker is below the high watermark."""
        with self._lock:
            while self._ends and self._ends[0][0] < high_watermark:
                del self.starts[self._ends.popleft()[1]]

    def oldest(self, high_watermark: int) -> TransactionStart | None:
        """Return the oldest transaction that has no marker below the high watermark."""
        self.release(high_watermark)
        with self._lock:
            return next(iter(self.starts.values()), None)
