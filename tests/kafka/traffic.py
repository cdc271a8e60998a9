"""Sends numbered records through Kafka clients: a producer, and a group member that commits
continuously.

The clients use their default settings, except that producers are idempotent, and members start at
the earliest offset and commit manually.
"""

import asyncio
import itertools
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError
from confluent_kafka import Consumer, Producer
from confluent_kafka import TopicPartition as Position

PARTITIONS = 3
_SEND_PAUSE_S = 0.003
_COMMIT_PAUSE_S = 0.02
_FLUSH_S = 60


class Traffic:
    """The results that the clients of one topic received, and their times. The group has the same
    name as the topic."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self.bootstrap = bootstrap
        self.topic = topic
        self.stop_sending = threading.Event()
        self.stop_reading = threading.Event()
        # The partition and offset of each acknowledged number, and the number read at each offset.
        self.acknowledged: dict[int, tuple[int, int]] = {}
        self.read: dict[tuple[int, int], int] = {}
        self.positions: dict[int, int] = {}
        self._deliveries = 0
        self._sent = 0
        # By "ack", "read" or "commit", and partition.
        self._times_s: dict[tuple[str, int], list[float]] = {
            key: []
            for key in [*itertools.product(("ack", "read"), range(PARTITIONS)), ("commit", 0)]
        }

    def to_send(self) -> Iterator[tuple[int, bytes]]:
        """Yield the partition and value of each record to send."""
        while not self.stop_sending.is_set():
            self._sent += 1
            yield self._sent % PARTITIONS, b"%d" % self._sent

    def note_ack(self, partition: int, offset: int, value: bytes) -> None:
        self.acknowledged[int(value)] = partition, offset
        self._times_s["ack", partition].append(time.monotonic())

    def note_read(self, partition: int, offset: int, value: bytes) -> None:
        self._deliveries += 1
        self.read[partition, offset] = int(value)
        self.positions[partition] = offset + 1
        self._times_s["read", partition].append(time.monotonic())

    def note_commit(self) -> None:
        self._times_s["commit", 0].append(time.monotonic())

    def flows_after(self, time_s: float) -> bool:
        """Return whether every partition was written and read, and a commit succeeded, after
        ``time_s``."""
        return all(times and times[-1] > time_s for times in self._times_s.values())

    def gaps_ms(self, since_s: float) -> dict[str, float]:
        """Return the longest gap of each kind, in any partition, that ended after ``since_s``."""
        gaps: dict[str, float] = defaultdict(float)
        for (kind, _), times in self._times_s.items():
            for before, after in itertools.pairwise(list(times)):
                if after > since_s:
                    gaps[kind] = max(gaps[kind], 1000 * (after - before))
        return gaps

    def lost(self) -> int:
        """Return the number of records that were not read at their acknowledged offset."""
        return sum(self.read.get(place) != number for number, place in self.acknowledged.items())

    def counts(self) -> dict[str, int]:
        """Return the totals after the clients have stopped. A duplicate is a record that was stored
        twice, and a redelivery is one that was read twice."""
        stored = [(partition, number) for (partition, _), number in sorted(self.read.items())]
        return {
            "acknowledged": len(self.acknowledged),
            "failed": self._sent - len(self.acknowledged),
            "lost": self.lost(),
            "duplicated": len(stored) - len(set(stored)),
            "out_of_order": sum(after < before for before, after in itertools.pairwise(stored)),
            "redelivered": self._deliveries - len(stored),
        }


def _confluent_send(traffic: Traffic, settings: dict[str, str]) -> None:
    def delivered(error: Any, message: Any) -> None:
        if error is None:
            traffic.note_ack(message.partition(), message.offset(), message.value())

    own = {"bootstrap.servers": traffic.bootstrap, "enable.idempotence": True, "log_level": 2}
    producer = Producer(own | settings)
    for partition, value in traffic.to_send():
        producer.produce(traffic.topic, value, partition=partition, on_delivery=delivered)
        producer.poll(0)
        time.sleep(_SEND_PAUSE_S)
    producer.flush(_FLUSH_S)


def _confluent_read(protocol: str, traffic: Traffic, settings: dict[str, str]) -> None:
    next_commit_s = 0.0

    def committed(error: Any, _: Any) -> None:
        nonlocal next_commit_s
        next_commit_s = time.monotonic() + _COMMIT_PAUSE_S
        if error is None:
            traffic.note_commit()

    own = {
        "bootstrap.servers": traffic.bootstrap,
        "group.id": traffic.topic,
        "group.protocol": protocol,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "on_commit": committed,
        "log_level": 2,
    }
    with closing(Consumer(own | settings)) as consumer:
        consumer.subscribe([traffic.topic])
        while not traffic.stop_reading.is_set():
            message = consumer.poll(_COMMIT_PAUSE_S)
            if message is not None and not message.error():
                traffic.note_read(message.partition(), message.offset(), message.value())
            if traffic.positions and time.monotonic() > next_commit_s:
                next_commit_s = float("inf")
                offsets = [Position(traffic.topic, *one) for one in traffic.positions.items()]
                consumer.commit(offsets=offsets)


def _aiokafka_send(traffic: Traffic, _: dict[str, str]) -> None:
    def delivered(value: bytes, sent: asyncio.Future[Any]) -> None:
        if sent.exception() is None:
            traffic.note_ack(sent.result().partition, sent.result().offset, value)

    async def send() -> None:
        producer = AIOKafkaProducer(bootstrap_servers=traffic.bootstrap, enable_idempotence=True)
        async with producer:
            for partition, value in traffic.to_send():
                sent = await producer.send(traffic.topic, value, partition=partition)
                sent.add_done_callback(partial(delivered, value))
                await asyncio.sleep(_SEND_PAUSE_S)

    asyncio.run(send())


def _aiokafka_read(traffic: Traffic, _: dict[str, str]) -> None:
    async def commit(consumer: AIOKafkaConsumer) -> None:
        while True:
            await asyncio.sleep(_COMMIT_PAUSE_S)
            if positions := traffic.positions.items():
                with suppress(KafkaError):
                    await consumer.commit(
                        {TopicPartition(traffic.topic, at): to for at, to in positions}
                    )
                    traffic.note_commit()

    async def read() -> None:
        async with AIOKafkaConsumer(
            traffic.topic,
            bootstrap_servers=traffic.bootstrap,
            group_id=traffic.topic,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
        ) as consumer:
            committing = asyncio.create_task(commit(consumer))
            while not traffic.stop_reading.is_set():
                for some in (await consumer.getmany(timeout_ms=100)).values():
                    for one in some:
                        traffic.note_read(one.partition, one.offset, one.value)
            committing.cancel()

    asyncio.run(read())


# Each client's producer and consumer functions. Both take the traffic and additional librdkafka
# settings.
CLIENTS = {
    "confluent-kafka": (_confluent_send, partial(_confluent_read, "classic")),
    "confluent-kafka-848": (_confluent_send, partial(_confluent_read, "consumer")),
    "aiokafka": (_aiokafka_send, _aiokafka_read),
}
