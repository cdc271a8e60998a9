"""The data types of an append, from the incoming batches to the callback when it is written."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from millstream.record import BatchHeader
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.producers import ProducerState


class IncomingBatch(NamedTuple):
    """A batch as its producer sent it. The caller has checked its format and its ``crc``."""

    data: bytes
    header: BatchHeader


class StagedBatch(NamedTuple):
    """A batch with its offsets, the bytes to write, and what the indexes need."""

    base_offset: int
    next_offset: int
    # Size in the file, including the frame's tag and length.
    frame_bytes: int
    max_timestamp_ms: int
    append_timestamp_ms: int
    leader_epoch: int
    # The bytes to write, in order.
    buffers: tuple[bytes | memoryview, ...]
    # The producer's id and its state after this batch; None without an idempotent producer.
    producer: tuple[int, ProducerState] | None
    is_kafka: bool


@dataclass(frozen=True, slots=True)
class StagedAppend:
    """Batches of one partition that are appended together or not at all."""

    key: LogKey
    # Generation of the log's files when the offsets were assigned. A truncation increments it,
    # which makes this append invalid.
    generation: int
    base_offset: int
    # Offset after the last record.
    end_offset: int
    append_timestamp_ms: int
    # Bytes in the file.
    size_bytes: int
    batches: tuple[StagedBatch, ...]


# Called once per append on the event loop, with the log's synced end offset, and the error if the
# append failed. Without an error the batches are written, and in fsync mode also synced.
AppendDone = Callable[[int, StorageError | None], None]
