"""A partition with a committed, an aborted and an open transaction, written by the Python SDK."""

from collections.abc import Iterator
from contextlib import contextmanager

from millstream import Admin, NewTopic, OffsetSpec, Producer, TopicPartition
from tests.waiting import wait_until

# The values by offset. The markers are at 2 and 5. The record at offset N has the time N seconds.
STABLE = {0: "first", 1: "committed", 6: "last"}
ABORTED = {3: "aborted", 4: "aborted too"}
UNSTABLE = {7: "open", 8: "behind"}
EVERYTHING = dict(sorted({**STABLE, **ABORTED, **UNSTABLE}.items()))
LAST_STABLE_OFFSET, HIGH_WATERMARK = 7, 9


@contextmanager
def mixed_log(servers: str, topic: str) -> Iterator[Producer]:
    """Create the topic, and yield the producer of the open transaction."""
    place = TopicPartition(topic, 0)
    with (
        Admin(bootstrap_servers=servers) as admin,
        Producer(bootstrap_servers=servers) as plain,
        Producer(
            bootstrap_servers=servers, transactional_id=topic, transaction_timeout_ms=3_600_000
        ) as transactional,
    ):

        def write(producer: Producer, offset: int) -> None:
            # A marker is written after its commit or abort has returned.
            wait_until(
                lambda: admin.list_offsets({place: OffsetSpec.latest()})[place].offset == offset
            )
            producer.send(topic, EVERYTHING[offset], timestamp_ms=offset * 1000).result()

        admin.create_topics([NewTopic(topic, 1, 0, {"retention.ms": "-1"})])
        write(plain, 0)
        with transactional.transaction():
            write(transactional, 1)
        transactional.begin_transaction()
        write(transactional, 3)
        write(transactional, 4)
        transactional.abort_transaction()
        write(plain, 6)
        transactional.begin_transaction()
        write(transactional, 7)
        write(plain, 8)
        yield transactional
