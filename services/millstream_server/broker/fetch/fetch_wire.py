"""Builds a fetch response from segment bytes without parsing them (docs/design/storage.md).

A run of framed batches is the tail of a serialised ``FetchedPartition``, so an entry is the
header's bytes followed by the file's::

    FetchResponse      entry…
    entry              0x0a  varint length  header  frames
    header             serialised FetchedPartition without batches
"""

from millstream.record.wire import RawFetchedPartition
from millstream.shared.varints import encode_varint

_ENTRY_TAG = b"\x0a"


def encode_entry(header: bytes, frames: bytes = b"") -> tuple[bytes, ...]:
    """Return the pieces of one entry. ``join_entries`` concatenates them into a message."""
    return (_ENTRY_TAG, encode_varint(len(header) + len(frames)), header, frames)


def progress_header(
    topic_id: bytes,
    partition: int,
    token: int,
    *,
    high_watermark: int,
    log_start_offset: int,
    leader_epoch: int,
    log_append_time: bool,
    last_stable_offset: int | None = None,
    cost_bytes: int = 0,
    nearest_replica_id: int | None = None,
) -> bytes:
    """Encode the header of an entry that carries batches, or only the partition's offsets."""
    encoded: bytes = RawFetchedPartition(
        topic_id=topic_id,
        partition=partition,
        token=token,
        high_watermark=high_watermark,
        log_start_offset=log_start_offset,
        leader_epoch=leader_epoch,
        log_append_time=log_append_time,
        last_stable_offset=last_stable_offset,
        cost_bytes=cost_bytes,
        nearest_replica_id=nearest_replica_id,
    ).SerializeToString()
    return encoded


def error_header(
    topic_id: bytes,
    partition: int,
    token: int,
    *,
    error: int,
    retry: int,
    message: str,
    high_watermark: int = 0,
    log_start_offset: int = 0,
    leader_epoch: int = 0,
    truncated_offset: int | None = None,
) -> bytes:
    """Encode the header of an error entry, after which the partition is no longer read."""
    encoded: bytes = RawFetchedPartition(
        topic_id=topic_id,
        partition=partition,
        token=token,
        error=error,
        retry=retry,
        message=message,
        high_watermark=high_watermark,
        log_start_offset=log_start_offset,
        leader_epoch=leader_epoch,
        truncated_offset=truncated_offset,
    ).SerializeToString()
    return encoded
