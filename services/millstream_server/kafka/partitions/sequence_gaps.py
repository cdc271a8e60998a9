"""Prevents an idempotent producer's batches from overtaking a rejected batch. No I/O.

A producer has several batches in flight. If one is rejected for a transient reason, the next may
arrive after the condition has cleared. A log that knows the producer would reject that batch as out
of order, which is fatal for some clients. A log that does not know the producer accepts any
sequence number, so the rejected batch could never be stored. Therefore a batch that directly
follows a rejected batch is rejected for the same reason.

This does not apply after an error that producers do not retry. A transactional producer may then
abort and continue with the next sequence number, so each batch would pass the error on forever.
"""

from struct import Struct

from millstream.record.batch import SEQUENCE_MODULUS
from millstream.v1.errors_pb2 import RETRY_ADVICE_NEVER
from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode

# The last fields of a Kafka batch header.
_SEQUENCES = Struct(">43xqhii")
_PARTITIONS_MAX = 10_000
# The topic's name or id, whichever the client sent, and the partition number.
RequestedPartition = tuple[str | bytes, int]
# A batch's producer id, producer epoch, first sequence number and record count.
Sequences = tuple[int, int, int, int]


def sequences_of(records: memoryview | None) -> Sequences | None:
    """Return a batch's sequence numbers, or None if its producer is not idempotent."""
    if records is None or len(records) < _SEQUENCES.size:
        return None
    found: Sequences = _SEQUENCES.unpack_from(records)
    return found if found[0] > 0 else None


def _is_retried(refusal: ServiceError) -> bool:
    reason = refusal.reason
    # Kafka's producers cannot distinguish a corrupt log from a transient storage error.
    return reason.retry != RETRY_ADVICE_NEVER or reason.kafka_code == ErrorCode.KAFKA_STORAGE_ERROR


class SequenceGaps:
    """The last rejected batch of each partition on one connection."""

    def __init__(self) -> None:
        # The producer id, epoch and first sequence number of the batch after the rejected one.
        self._gaps: dict[RequestedPartition, tuple[tuple[int, int, int], ServiceError]] = {}

    def note(self, partition: RequestedPartition, batch: Sequences, refusal: ServiceError) -> None:
        """Record that a batch was not stored, if its producer will retry it."""
        if not _is_retried(refusal):
            return
        if len(self._gaps) >= _PARTITIONS_MAX:
            del self._gaps[next(iter(self._gaps))]
        producer_id, epoch, first, record_count = batch
        following = (first + record_count) % SEQUENCE_MODULUS
        # A copy, since the traceback of the original holds the whole request.
        reason = ServiceError(refusal.reason, refusal.message, indeterminate=False)
        self._gaps[partition] = (producer_id, epoch, following), reason

    def take(self, partition: RequestedPartition, batch: Sequences) -> ServiceError | None:
        """Return the error of the preceding batch if it was rejected. This clears the gap, unless
        the batch is further ahead: the batch in between may still be waiting for its validation."""
        gap = self._gaps.get(partition)
        if gap is None:
            return None
        following, error = gap
        distance = (batch[2] - following[2]) % SEQUENCE_MODULUS
        if batch[:2] != following[:2] or not 0 < distance < SEQUENCE_MODULUS // 2:
            del self._gaps[partition]
        return error if following == batch[:3] else None
