"""A run is the result of a read: consecutive batches with their frames."""

from collections.abc import Sequence

from msgspec import Struct

from millstream_server.storage.model.aborted import AbortedTransaction


class BatchRun(Struct, frozen=True, gc=False):
    """Framed batches as they are stored in a file. ``data`` is empty if nothing was readable."""

    data: bytes
    # Offset of the first record of the first batch.
    first_offset: int
    # Offset after the last record of the last batch.
    next_offset: int
    # True if any batch wraps a Kafka batch.
    has_kafka: bool = False
    # The requested offset. It is correct even if the data is corrupt.
    read_offset: int = 0
    # If batches were converted or hidden, the approximate size of the stored batches.
    stored_bytes: int = 0
    # True if its batches do not have the topic's original timestamp type.
    is_retyped: bool = False
    # For a read_committed client, the aborted transactions that overlap the batches.
    aborted: Sequence[AbortedTransaction] = ()
