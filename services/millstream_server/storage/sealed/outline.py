"""Decides which batches share a placeholder, and builds the batches of an outline. No I/O.

Batches merge as in compaction, but a batch is never divided. A follower's log then always ends
where a batch of any other replica ends, or inside a merged batch, which that replica can divide.

For example, a thousand small batches of one producer may become seven placeholders: the first
batch, one for the next 994, and the last five, which ``needed_headers`` keeps apart.

A policy may remove records from most batches. Such batches merge too: an empty batch joins the
placeholder before it, and a placeholder lists the batches that begin with a gap.

If none of its batches could hide a marker, such a placeholder has the flag ``HAS_ALL_MARKERS``. A
follower then does not take its gaps for markers that compaction has removed.
"""

from collections.abc import Iterable, Set

from msgspec import Struct, field

from millstream.record import BatchHeader
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.batches.compacted_batches import (
    HAS_ALL_MARKERS,
    MERGED_BYTES,
    latest_batches,
    may_hide_marker,
    without_producer,
)
from millstream_server.storage.batches.settled_batches import emptied
from millstream_server.storage.batches.timestamp_types import is_retyped
from millstream_server.storage.model.producers import ProducerTable
from millstream_server.storage.sealed.placeholders import Placeholder, placeholder_batch

# Some SDKs read a batch's count of offsets as a signed number.
_OFFSETS_MAX = (1 << 31) - 1


def needed_headers(
    headers: Iterable[BatchHeader],
    producer_expiry_ms: int,
    superseded_producers: Set[int],
    now: Timeline,
) -> set[int]:
    """Return the base offsets of the batches that must not be merged.

    The first batch dates the segment. The first batch of a transaction holds back the last stable
    offset of a follower. A producer's latest batches let a new replica detect duplicates.
    """
    needed: set[int] = set()
    producers = ProducerTable()
    end_offset = 0
    for header in headers:
        if not needed:
            needed.add(header.base_offset)
        if header.attributes & ATTRIBUTE_TRANSACTIONAL:
            state = producers.get(header.producer_id)
            if state is None or state.open is None:
                needed.add(header.base_offset)
        producers.apply(header)
        end_offset = header.next_offset
    producers.forget_below(end_offset, producer_expiry_ms, now)
    return needed | latest_batches(
        state for producer_id, state in producers if producer_id not in superseded_producers
    )


class _MergedBatch(Struct):
    """The batches that the next placeholder stands for, as far as they have been added."""

    first: BatchHeader
    first_append_ms: int
    append_ms: int
    max_timestamp_ms: int
    next_offset: int = 0
    record_count: int = 0
    size_bytes: int = 0
    gap_starts: list[int] = field(default_factory=list)
    may_hide_marker: bool = False


class OutlineBuilder:
    """Receives batches in offset order. Each method returns the batches that are complete."""

    def __init__(self, needed: Set[int]) -> None:
        """``needed`` is the result of ``needed_headers``."""
        self._needed = needed
        self._merged: _MergedBatch | None = None

    def add_verbatim(self, batch: bytes) -> list[bytes]:
        """Add a batch that stays as it is."""
        return [*self.finish(), batch]

    def add_placeholder(self, header: BatchHeader, placeholder: Placeholder) -> list[bytes]:
        """Add a batch whose records are rows."""
        if not placeholder.can_merge or header.base_offset in self._needed:
            return self.add_verbatim(placeholder_batch(header, placeholder))
        return self._merge(header, placeholder)

    def add_empty(self, header: BatchHeader) -> list[bytes]:
        """Add the offsets of a batch, without its records."""
        if header.base_offset in self._needed:
            return self.add_verbatim(emptied(header, keep_transaction=True))
        return self._merge(header._replace(record_count=0), Placeholder(0))

    def finish(self) -> list[bytes]:
        """Complete the merged batch, if there is one."""
        merged = self._merged
        self._merged = None
        if merged is None:
            return []
        first = merged.first
        header = without_producer(first, first.base_offset)._replace(
            append_timestamp_ms=merged.append_ms,
            last_offset_delta=merged.next_offset - first.base_offset - 1,
            record_count=merged.record_count,
            max_timestamp_ms=merged.max_timestamp_ms,
        )
        if may_hide_marker(header) and not merged.may_hide_marker:
            header = header._replace(base_sequence=header.base_sequence | HAS_ALL_MARKERS)
        if not merged.record_count:
            return [emptied(header)]
        placeholder = Placeholder(
            merged.size_bytes,
            append_span_ms=merged.append_ms - merged.first_append_ms,
            gap_starts=tuple(merged.gap_starts),
        )
        return [placeholder_batch(header, placeholder)]

    def _merge(self, header: BatchHeader, placeholder: Placeholder) -> list[bytes]:
        done = [] if self._fits(header, placeholder.size_bytes) else self.finish()
        append_ms = header.append_timestamp_ms
        merged = self._merged
        if merged is None:
            first_ms = append_ms - placeholder.append_span_ms
            merged = _MergedBatch(header, first_ms, append_ms, header.max_timestamp_ms)
            self._merged = merged
        if header.record_count or not merged.record_count:  # Lookups expect a record at each time.
            merged.append_ms = max(merged.append_ms, append_ms)
            merged.max_timestamp_ms = max(merged.max_timestamp_ms, header.max_timestamp_ms)
        shift = header.base_offset - merged.first.base_offset
        merged.gap_starts += [shift + start for start in placeholder.gap_starts]
        merged.may_hide_marker |= may_hide_marker(header)
        merged.next_offset = header.next_offset
        merged.record_count += header.record_count
        merged.size_bytes += placeholder.size_bytes
        return done

    def _fits(self, header: BatchHeader, size_bytes: int) -> bool:
        merged = self._merged
        return merged is None or (
            merged.size_bytes + size_bytes <= MERGED_BYTES
            and (merged.record_count > 0 or not header.record_count)
            and header.leader_epoch == merged.first.leader_epoch
            and is_retyped(header) == is_retyped(merged.first)
            and header.next_offset - merged.first.base_offset <= _OFFSETS_MAX
        )
