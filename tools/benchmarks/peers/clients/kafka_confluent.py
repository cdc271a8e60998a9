"""Kafka's client confluent-kafka."""

import threading
from contextlib import nullcontext
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from tools.benchmarks.peers.background import in_background
from tools.benchmarks.peers.callbacks import produce, produce_paced
from tools.benchmarks.peers.client import LINGER_MS
from tools.benchmarks.peers.clients.kafka_topics import KafkaClient
from tools.benchmarks.peers.log_lines import PARTITIONS, Load
from tools.benchmarks.peers.paced import PacedRecords
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch

_TIMEOUT_S = 10


class Client(KafkaClient):
    """``Producer`` with a callback for each record, and ``Consumer``."""

    def callback_producer(self, topic: str, linger_ms: int, transactional_id: str = "") -> Producer:
        producer = Producer(
            {
                "bootstrap.servers": self.connection["bootstrap"],
                "acks": "all",
                "enable.idempotence": True,
                "linger.ms": linger_ms,
                **({"transactional.id": transactional_id} if transactional_id else {}),
            }
        )
        producer.list_topics(topic, timeout=_TIMEOUT_S)
        return producer

    def _used_producer(self, topic: str) -> Producer:
        """Return a warmed-up producer. The first records wait up to a second for connections and a
        producer id."""
        producer = self.callback_producer(topic, LINGER_MS)
        for partition in range(PARTITIONS):
            producer.produce(topic, b"", partition=partition)
        producer.flush()
        return producer

    def _consumer(self, topic: str) -> Consumer:
        consumer = Consumer(
            {
                "bootstrap.servers": self.connection["bootstrap"],
                "group.id": "bench",
                "enable.auto.commit": False,
                # With the default backoff of 1 s, waiting on a full queue would dominate the run.
                "fetch.queue.backoff.ms": 10,
            }
        )
        # Load the metadata now. A consumer that does not know the leaders waits half a second.
        consumer.list_topics(topic, timeout=_TIMEOUT_S)
        return consumer

    def produce(self, topic: str, load: Load) -> Rate:
        return produce(self._used_producer(topic), topic, load, self.servers)

    def produce_bulk(self, topic: str, load: Load) -> Rate:
        count = 0
        producer = self._used_producer(topic)
        stopwatch = Stopwatch(self.servers)
        for chunk in load.chunks():
            messages: list[dict[str, Any]] = [
                {"value": value, "key": key, "partition": partition}
                for partition, key, value in chunk
            ]
            while messages:
                try:
                    count += producer.produce_batch(topic, messages)
                    messages = [message for message in messages if "_error" in message]
                except BufferError:
                    pass
                if messages:
                    for message in messages:
                        message.pop("_error", None)
                    producer.poll(0.01)
        producer.flush()
        return stopwatch.stop(count)

    def consume(self, topic: str, records: int) -> Rate:
        consumer = self._consumer(topic)
        count = 0
        stopwatch = Stopwatch(self.servers)
        consumer.assign(_partitions(topic, OFFSET_BEGINNING))
        while count < records:
            # The call waits until it has all the records that it asks for.
            for message in consumer.consume(min(10_000, records - count), 0.1):
                count += message.error() is None
        rate = stopwatch.stop(count)
        consumer.close()
        return rate

    def send_paced(self, topic: str, records: PacedRecords) -> None:
        def read(ready: threading.Event, over: threading.Event) -> None:
            consumer = self._consumer(topic)
            # The topic is empty, so the earliest offset is also the latest.
            consumer.assign(_partitions(topic, OFFSET_BEGINNING))
            consumer.poll(1)
            ready.set()
            while not over.is_set():
                message = consumer.poll(0.1)
                if message is not None and message.error() is None:
                    records.received(message.value())
            consumer.close()

        producer = self.callback_producer(topic, 0)
        with in_background(read) if records.are_received else nullcontext():
            produce_paced(producer, topic, records)


def _partitions(topic: str, offset: int) -> list[TopicPartition]:
    return [TopicPartition(topic, number, offset) for number in range(PARTITIONS)]
