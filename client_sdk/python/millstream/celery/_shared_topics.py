"""Reads the topics that all queues share. Each has one partition."""

from collections.abc import Sequence

from millstream._client.offsets import TopicPartition
from millstream._consumer.sync_consumer import Consumer
from millstream._fetch.records import ConsumerRecord
from millstream.celery._backlog import size_of
from millstream.celery._deadlines import Deadline
from millstream.celery._settings import BrokerSettings
from millstream.shared.untraced import untraced

# A consumer holds up to three times this size. A larger record still arrives.
_FETCH_BYTES = 4 * 1024 * 1024
# The size after which ``read_offsets`` stops.
_READ_BYTES = 4 * 1024 * 1024
# A seek discards the fetched records, so it pays only beyond this many of other mailboxes.
_SEEK_RECORDS = 1_000
_POLL_MS = 100


def open_consumer(settings: BrokerSettings, topic: str, *, at_end: bool = False) -> Consumer:
    """Return a consumer of a shared topic's only partition."""
    partition = TopicPartition(topic, 0)
    consumer = Consumer(
        settings.timed_client, auto_offset_reset="earliest", fetch_max_bytes=_FETCH_BYTES
    )
    try:
        consumer.start()
        consumer.assign([partition])
        if at_end:
            consumer.seek(partition, consumer.end_offsets([partition])[partition])
    except BaseException:
        consumer.close()
        raise
    return untraced(consumer)


def read_offsets(
    consumer: Consumer, partition: TopicPartition, offsets: Sequence[int], deadline: Deadline
) -> tuple[int, list[ConsumerRecord]]:
    """Read the first of these ascending offsets. Returns their number, and the records that exist.

    Raises TimedOutError at the deadline.
    """
    end = consumer.end_offsets([partition])[partition]
    wanted = set(offsets)
    records: list[ConsumerRecord] = []
    size = 0
    position = -1
    for index, offset in enumerate(offsets):
        if offset >= end:  # The topic was recreated.
            break
        if offset >= position and size >= _READ_BYTES:
            return index, records
        if position < 0 or offset - position >= _SEEK_RECORDS:
            consumer.seek(partition, offset)
        while position <= offset:
            if not deadline.left():
                raise deadline.error()
            for record in consumer.getmany(timeout_ms=_POLL_MS).get(partition, ()):
                if record.offset in wanted:
                    records.append(record)
                    size += size_of(record)
            position = consumer.position(partition)
    return len(offsets), records
