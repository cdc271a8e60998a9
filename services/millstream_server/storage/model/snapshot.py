"""Everything that a log derives from the headers of its batches, as of one offset."""

from msgspec import Struct, field
from msgspec.structs import replace

from millstream.record import BatchHeader
from millstream_server.storage.model.aborted import AbortedIndex, AbortedTransaction
from millstream_server.storage.model.markers import is_marker, read_marker
from millstream_server.storage.model.producers import ProducerState, ProducerTable, TransactionStart


class ProducerSnapshot(Struct):
    """The producer state and the aborted transactions that result from the batches below an
    offset."""

    producers: ProducerTable = field(default_factory=ProducerTable)
    aborted: AbortedIndex = field(default_factory=AbortedIndex)

    @property
    def is_empty(self) -> bool:
        """True if there is nothing to save."""
        return not (len(self.producers) or len(self.aborted))

    def apply(self, header: BatchHeader) -> None:
        """Update the state for the next stored batch."""
        if header.producer_id:
            state = self.producers.advance(header, header.base_offset, header.append_timestamp_ms)
            if is_marker(header) and (entry := aborted_by(header, state)) is not None:
                self.aborted.add(entry)

    def before(self, offset: int) -> "ProducerSnapshot":
        """Return the state as of an earlier offset, from which the later batches can be replayed.
        See ``ProducerState.before`` for its limits."""
        producers = self.producers.before(offset)
        # Replay must find these open, or their records below the offset would become visible.
        for producer_id, first_offset, _ in self.aborted.between(offset, offset):
            state = producers.get(producer_id) or ProducerState(0, ())
            start = TransactionStart(first_offset, state.last_append_ms)
            producers.put(producer_id, replace(state, open=start))
        return ProducerSnapshot(producers, self.aborted.part(end_offset=offset))

    def forget_markers(self, end_offset: int, own_offset: int) -> bool:
        """Forget the transactions whose markers may be missing from the log below ``end_offset``.
        ``own_offset`` is the offset of this snapshot. Returns True if anything changed.

        A transaction that is open in an older snapshot may be one of them, and replay would never
        end it. If it does have records that are still transactional, replay opens it again.
        """
        changed = self.producers.forget_ended(end_offset, also_open=own_offset < end_offset)
        if self.aborted.has_marker_below(end_offset):
            self.aborted, changed = self.aborted.part(end_offset), True
        return changed


def aborted_by(marker: BatchHeader, state: ProducerState) -> AbortedTransaction | None:
    """Return the transaction that a marker has aborted, given its producer's state after it. Return
    None for a commit, and if the transaction has no records in this log."""
    stored = state.marker
    if stored is None or stored.ended is None or read_marker(marker).committed:
        return None
    return AbortedTransaction(marker.producer_id, stored.ended.start_offset, stored.offset)
