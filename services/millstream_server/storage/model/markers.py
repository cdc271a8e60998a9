"""The format of markers: the batches that end a transaction in one partition.

A marker is a transactional control batch that takes one offset and has no records, so readers that
know nothing about transactions skip it. Its header holds all of its content, because recovery
rebuilds the producer state without reading payloads::

    producer_id, producer_epoch   the producer
    base_sequence                 1 for a commit, 0 for an abort
    base_timestamp_ms             the transaction's number
    max_timestamp_ms              -1, so that no lookup by time finds the marker

A control batch without the transactional attribute is not a marker.
"""

from typing import NamedTuple

from millstream.record import BatchHeader, build_batch
from millstream.record.batch import ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL

MARKER_ATTRIBUTES = ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL
NO_TIMESTAMP = -1


class Marker(NamedTuple):
    """The outcome of a transaction."""

    producer_id: int
    producer_epoch: int
    # Counts the transactions of the producer's transactional id.
    number: int
    committed: bool


def is_marker(header: BatchHeader) -> bool:
    """Return True if the batch ends a transaction."""
    return header.attributes & MARKER_ATTRIBUTES == MARKER_ATTRIBUTES


def read_marker(header: BatchHeader) -> Marker:
    """Return the content of a batch for which ``is_marker`` is true."""
    committed = header.base_sequence == 1
    return Marker(header.producer_id, header.producer_epoch, header.base_timestamp_ms, committed)


def marker_batch(marker: Marker) -> bytes:
    """Encode a marker as a batch whose broker fields are still zero."""
    return build_batch(
        b"",
        record_count=0,
        last_offset_delta=0,
        attributes=MARKER_ATTRIBUTES,
        base_timestamp_ms=marker.number,
        max_timestamp_ms=NO_TIMESTAMP,
        producer_id=marker.producer_id,
        producer_epoch=marker.producer_epoch,
        base_sequence=int(marker.committed),
    )
