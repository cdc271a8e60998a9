"""Keeps the batches of an idempotent producer from overtaking one that was refused. Pure.

A producer has several batches on their way. If one is refused for a reason that passes, the next
may come when it has passed. A log that knows the producer would call that one out of order, which
ends some clients. A log that does not know it accepts any sequence, and the refused batch could
never be stored. So a batch that directly follows a refused one is refused for the same reason.
"""

from struct import Struct
from typing import NamedTuple

from millstream.record.batch import SEQUENCE_MODULUS
from millstream_protocol.errors import ServiceError

# The end of the header of Kafka's batch.
_SEQUENCES = Struct(">43xqhii")
_PARTITIONS_MAX = 10_000
# Its name or its id, as the client says it, and the partition's number.
PartitionName = tuple[str | bytes, int]


class Sequences(NamedTuple):
    """Where a batch stands among those of its producer."""

    producer_id: int
    epoch: int
    first: int
    record_count: int


def sequences_of(records: memoryview | None) -> Sequences | None:
    """None unless the records are of an idempotent producer."""
    if records is None or len(records) < _SEQUENCES.size:
        return None
    found = Sequences._make(_SEQUENCES.unpack_from(records))
    return found if found.producer_id > 0 else None


class SequenceGaps:
    """Of one connection."""

    def __init__(self) -> None:
        # Producer, epoch and first sequence of the batch behind the refused one.
        self._gaps: dict[PartitionName, tuple[tuple[int, int, int], ServiceError]] = {}

    def note(self, partition: PartitionName, batch: Sequences, refusal: ServiceError) -> None:
        """The batch was not stored, and its producer will send it again."""
        if len(self._gaps) >= _PARTITIONS_MAX:
            del self._gaps[next(iter(self._gaps))]
        following = (batch.first + batch.record_count) % SEQUENCE_MODULUS
        # A copy, since the traceback of the original holds the whole request.
        reason = ServiceError(refusal.reason, refusal.message, indeterminate=False)
        self._gaps[partition] = (batch.producer_id, batch.epoch, following), reason

    def take(self, partition: PartitionName, batch: Sequences) -> ServiceError | None:
        """Why the batch before this one was refused, if it was. Any other batch ends the gap."""
        gap = self._gaps.pop(partition, None)
        return gap[1] if gap is not None and gap[0] == batch[:3] else None
