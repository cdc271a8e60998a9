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
        states = producers.transactional()
        for state in states:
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
        # The offset after the last batch of each open transaction, by its start offset.
        self._open_ends = {
            state.open.start_offset: state.last_offset + 1 for state in states if state.open
        }
        # The offset after the last transactional batch or marker.
        self._transactional_end = max((state.last_offset + 1 for state in states), default=0)
        # The offset after the last finished record below ``_transactional_end``.
        self._finished_end = _start_of_open_records(states, self._transactional_end)

    def note(self, state: ProducerState, base_offset: int, *, aborts: bool) -> None:
        """Record a transactional batch or a marker, given its producer's state after it."""
        with self._lock:
            if base_offset > self._transactional_end:  # Other batches lie in between.
                self._finished_end = base_offset
            self._transactional_end = state.last_offset + 1
            if state.open is not None:
                self.starts[state.open.start_offset] = state.open
                self._open_ends[state.open.start_offset] = self._transactional_end
            elif state.marker is not None and (ended := state.marker.ended) is not None:
                self._ends.append((base_offset, ended.start_offset))
                records_end = self._open_ends.pop(ended.start_offset, base_offset)
                if not aborts:
                    self._finished_end = max(self._finished_end, records_end)

    def finished_end(self, log_end_offset: int) -> int:
        """Return the offset after the last finished record: one that is committed, or that belongs
        to no transaction."""
        with self._lock:
            is_last = log_end_offset > self._transactional_end
            return log_end_offset if is_last else self._finished_end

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


def _start_of_open_records(states: list[ProducerState], end_offset: int) -> int:
    """Return the offset from which a log has only markers and the batches of open transactions.
    Producers remember only their last batches, so any earlier batch counts as finished."""
    starts_by_end = {}
    for state in states:
        if state.marker is not None:
            starts_by_end[state.marker.offset + 1] = state.marker.offset
        for batch in state.batches:
            if state.open is not None and batch.base_offset >= state.open.start_offset:
                starts_by_end[batch.last_offset + 1] = batch.base_offset
    while end_offset in starts_by_end:
        end_offset = starts_by_end[end_offset]
    return end_offset
