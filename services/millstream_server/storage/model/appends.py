"""The data types of an append, from the incoming batches to the callback when it is written."""

from collections.abc import Callable

from msgspec import Struct

from millstream.record import BatchHeader
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.producers import ProducerState


class IncomingBatch(Struct, frozen=True, gc=False):
    """A batch as its producer sent it. The caller has already validated its format and its
    ``crc``."""

    data: bytes
    header: BatchHeader


class StagedBatch(Struct, frozen=True, gc=False):
    """A batch with its assigned offsets, the bytes to write, and the fields that the indexes
    need."""

    base_offset: int
    next_offset: int
    # The bytes to write: the batch with the tag and length of its frame.
    frame: bytes
    max_timestamp_ms: int
    append_timestamp_ms: int
    producer_id: int
    # The producer's state after this batch. None if it is not idempotent.
    producer: ProducerState | None
    is_kafka: bool
    # The transaction that this batch aborts, if it is such a marker.
    aborted: AbortedTransaction | None = None


class StagedAppend(Struct, frozen=True, gc=False):
    """Batches of one partition that are appended together or not at all."""

    key: LogKey
    # The log's generation when the offsets were assigned. A truncation increments the generation,
    # which invalidates this append.
    generation: int
    base_offset: int
    # The offset after the last record.
    end_offset: int
    append_timestamp_ms: int
    # The size in the segment file.
    size_bytes: int
    batches: list[StagedBatch]
    # True if the active segment must be rolled first, because the leader's was.
    begins_segment: bool = False


# Called once per append, on the event loop, with the log's synced end offset and the error, if any.
# If there is no error, the batches are written and, in fsync mode, also synced.
AppendDone = Callable[[int, StorageError | None], None]
