"""A produce request, and its batches that have no response yet."""

from dataclasses import dataclass
from operator import itemgetter

from millstream._producer.batch import Batch
from millstream._producer.partition_queue import PartitionQueue
from millstream._producer.wire import encode_produce_request
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL, batch_head

# After this epoch a new producer id is used.
PRODUCER_EPOCH_MAX = 32_767
_TIMESTAMP = itemgetter(1)


@dataclass(slots=True)
class ProducerIdentity:
    """A producer id and epoch. The id is 0 without idempotence, or until it is allocated."""

    producer_id: int = 0
    epoch: int = 0


class ProduceCall:
    """A request to one node. The responses for its batches may arrive separately, in any order."""

    __slots__ = ("_producer", "bytes", "correlation_id", "node_id", "sent_ms", "waiting")

    def __init__(
        self, correlation_id: int, node_id: int, sent_ms: int, identity: ProducerIdentity
    ) -> None:
        self.correlation_id = correlation_id
        self.node_id = node_id
        self.sent_ms = sent_ms
        self.bytes = 0
        # The batches without a response, by (topic id, partition).
        self.waiting: dict[tuple[bytes, int], tuple[PartitionQueue, Batch]] = {}
        self._producer = (identity.producer_id, identity.epoch)

    def add(self, queue: PartitionQueue, batch: Batch) -> None:
        """Add a batch. A request can hold only one batch per partition."""
        key = (queue.topic.info.topic_id, queue.number)
        assert key not in self.waiting
        self.waiting[key] = (queue, batch)
        self.bytes += batch.bytes

    def encode(self, acks: int, timeout_ms: int, codec: int, transactional_id: str = "") -> bytes:
        """Encode the request. This needs no lock, since no other thread uses a batch in flight."""
        producer_id, epoch = self._producer
        entries = []
        transactional = ATTRIBUTE_TRANSACTIONAL if transactional_id else 0
        # A batch that has failed since it was added has no records anymore.
        for queue, batch in self.waiting.values():
            batch.encode(codec)
            head = batch_head(
                (batch.payload,),
                record_count=batch.count,
                base_timestamp_ms=batch.timestamps[0][1],
                max_timestamp_ms=max(map(_TIMESTAMP, batch.timestamps)),
                attributes=batch.attributes | transactional,
                producer_id=producer_id,
                producer_epoch=epoch,
                base_sequence=batch.base_sequence if producer_id else 0,
            )
            topic_id = queue.topic.info.topic_id
            entries.append((topic_id, queue.number, queue.leader_epoch, head, batch.payload))
        return encode_produce_request(
            self.correlation_id, acks, timeout_ms, entries, transactional_id
        )
