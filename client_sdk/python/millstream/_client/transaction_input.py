"""What a transactional producer needs from the consumer whose records it processes."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any, Protocol

from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._errors import InvalidTransactionStateError
from millstream.v1.group_coordinator_service_pb2 import OffsetCommit

# An offset may be given with metadata, as (offset, metadata).
OffsetsInput = Mapping[TopicPartition, int | OffsetAndMetadata | tuple[int, str]]
# Applies a consumer's deserializers to a record.
Deserialize = Callable[[Any], Any]
# Returns increasing numbers, which order a consumer's first poll and a producer's aborts.
next_moment = count(1).__next__
BLOCK_FORM = "`with producer.transaction(consumer) as records: for record in records: …`"


def misuse(message: str) -> InvalidTransactionStateError:
    """Return the error for a program whose transaction could commit an unprocessed record."""
    error = InvalidTransactionStateError(message)
    error.abortable = True
    return error


@dataclass(frozen=True, slots=True)
class GroupOffsets:
    """Offsets to commit in a transaction, and the group member that has read their records."""

    group_id: str
    # Empty for a consumer with manually assigned partitions.
    member_id: str
    member_epoch: int
    offsets: list[OffsetCommit]
    # Returns True if the consumer has since lost one of the partitions and received it again. Any
    # thread may call it.
    was_reassigned: Callable[[], bool]
    # Receives the highest offset of each partition once the transaction has committed. Any thread
    # may call it.
    on_commit: Callable[[Mapping[TopicPartition, int]], None] = lambda _: None


def report_commit(sent: Sequence[GroupOffsets]) -> None:
    """Notify the consumers whose offsets a transaction has committed."""
    highest: dict[str, dict[TopicPartition, int]] = {}
    for offsets in sent:
        of_group = highest.setdefault(offsets.group_id, {})
        for entry in offsets.offsets:
            name = TopicPartition(entry.topic, entry.partition)
            of_group[name] = max(entry.offset, of_group.get(name, 0))
    for offsets in sent:
        offsets.on_commit(highest[offsets.group_id])


class TransactionInput(Protocol):
    """A consumer. These methods are private, because only producers call them."""

    _max_poll_records: int

    def _attach_to_producer(self, last_abort: int) -> None:
        """Check that the consumer suits transactions. Raises InvalidConfigError.

        ``last_abort`` is the moment of the producer's last abort, which did not rewind this
        consumer.
        """

    def _begin_block(self, max_records: int | None, timeout: float | None) -> Any:
        """Poll for a transaction. Returns a list of records, or an awaitable for that list."""

    def _give_back(self, records: list[Any]) -> None:
        """Deliver the last records of the block again, instead of committing them."""

    def _take_offsets(self, offsets: OffsetsInput | None) -> GroupOffsets:
        """Return the given offsets, or with None those after the block's records."""

    def _use_deserializers(self, enabled: bool) -> None:
        """Choose whether polls apply the deserializers."""

    def _deserializer(self) -> Deserialize:
        """Return the function that applies the deserializers."""

    def _is_typed(self, topic: str) -> bool:
        """True if the consumer reads this topic as a ``Topic``."""

    def _rewind(self) -> None:
        """Return to the committed offsets, because a transaction was aborted."""
