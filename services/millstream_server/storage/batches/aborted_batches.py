"""Recognizes the batches of aborted transactions, and hides them from readers."""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Protocol

from millstream.record import BatchHeader, build_batch, iterate_frames, parse_header, verify_batch
from millstream.record.batch import (
    ATTRIBUTE_CONTROL,
    ATTRIBUTE_TRANSACTIONAL,
    BROKER_BYTES,
    broker_head,
    frame,
)

# The most offsets that one filler covers. Some SDKs read this count as a signed number.
_OFFSETS_MAX = (1 << 31) - 1
_FIRST_OFFSET = attrgetter("first_offset")


class AbortedRange(Protocol):
    """An aborted transaction, from a log's index or from a search task."""

    @property
    def producer_id(self) -> int:
        """The id of the transaction's producer."""

    @property
    def first_offset(self) -> int:
        """The offset of the transaction's first record."""

    @property
    def marker_offset(self) -> int:
        """The offset of the abort marker."""


class AbortedBatches[A: AbortedRange]:
    """The batches that belong to some aborted transactions."""

    def __init__(self, transactions: Iterable[A]) -> None:
        self._by_producer: dict[int, list[A]] = {}
        for aborted in sorted(transactions, key=_FIRST_OFFSET):
            self._by_producer.setdefault(aborted.producer_id, []).append(aborted)

    def transaction_of(self, header: BatchHeader) -> A | None:
        """Return the aborted transaction that wrote this batch, or None. A marker has none."""
        if not header.attributes & ATTRIBUTE_TRANSACTIONAL:
            return None
        own: Sequence[A] = self._by_producer.get(header.producer_id, ())
        index = bisect_right(own, header.base_offset, key=_FIRST_OFFSET) - 1
        return own[index] if index >= 0 and header.base_offset < own[index].marker_offset else None

    def transactions_in(self, frames: bytes) -> list[A]:
        """Return the transactions that have records in these framed batches. Raises
        CorruptBatchError."""
        found: dict[int, A] = {}
        for place in iterate_frames(frames):
            header = parse_header(frames, place.batch_start, place.end)
            if header.record_count and (aborted := self.transaction_of(header)) is not None:
                found[aborted.first_offset] = aborted
        return sorted(found.values(), key=_FIRST_OFFSET)

    def hidden_in(self, frames: bytes) -> bytes:
        """Return the framed batches with *fillers* instead of the aborted ones. A filler
        is an empty control batch that covers their offsets, so every SDK skips it. Raises
        CorruptBatchError."""
        pieces: list[bytes] = []
        hidden: list[BatchHeader] = []
        for place in iterate_frames(frames):
            header = parse_header(frames, place.batch_start, place.end)
            is_aborted = self.transaction_of(header) is not None
            if hidden and not (is_aborted and _continues(hidden[0], header)):
                pieces.append(_filler(hidden[0], hidden[-1].next_offset))
                hidden = []
            if is_aborted:
                # Otherwise corrupt offsets would be sent with a new, valid checksum.
                verify_batch(frames[place.batch_start : place.end], header)
                hidden.append(header)
            else:
                pieces.append(frames[place.start : place.end])
        if hidden:
            pieces.append(_filler(hidden[0], hidden[-1].next_offset))
        return b"".join(pieces)


def _continues(first: BatchHeader, header: BatchHeader) -> bool:
    """Return True if one filler can reach from ``first`` to the end of ``header``."""
    return (
        header.leader_epoch == first.leader_epoch
        and header.next_offset - first.base_offset <= _OFFSETS_MAX
    )


def _filler(first: BatchHeader, next_offset: int) -> bytes:
    batch = build_batch(
        b"",
        record_count=0,
        last_offset_delta=next_offset - first.base_offset - 1,
        attributes=ATTRIBUTE_CONTROL,
        base_timestamp_ms=first.append_timestamp_ms,
        max_timestamp_ms=first.append_timestamp_ms,
    )
    head = broker_head(
        parse_header(batch).crc,
        base_offset=first.base_offset,
        leader_epoch=first.leader_epoch,
        append_timestamp_ms=first.append_timestamp_ms,
        synced_end_offset=first.synced_end_offset,
    )
    return frame(head + batch[BROKER_BYTES:])
