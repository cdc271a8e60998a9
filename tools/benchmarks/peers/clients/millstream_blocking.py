"""Millstream's blocking client, with a callback for each record as with confluent-kafka."""

import threading
from contextlib import nullcontext

from millstream import Consumer, Producer
from tools.benchmarks.peers.background import in_background
from tools.benchmarks.peers.callbacks import produce, produce_paced
from tools.benchmarks.peers.client import LINGER_MS
from tools.benchmarks.peers.clients.millstream_topics import MillstreamClient, partitions_of
from tools.benchmarks.peers.log_lines import PARTITIONS, Load
from tools.benchmarks.peers.paced import PacedRecords
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch


class Client(MillstreamClient):
    """``Producer`` and ``Consumer``."""

    def callback_producer(self, topic: str, linger_ms: int, transactional_id: str = "") -> Producer:
        return Producer(
            bootstrap_servers=self.connection["bootstrap"],
            linger_ms=linger_ms,
            partitioner="consistent_random",
            transactional_id=transactional_id,
        )

    def _consumer(self, offset_reset: str) -> Consumer:
        bootstrap = self.connection["bootstrap"]
        return Consumer(bootstrap_servers=bootstrap, auto_offset_reset=offset_reset)

    def produce(self, topic: str, load: Load) -> Rate:
        with self.callback_producer(topic, LINGER_MS) as producer:
            _send_first(producer, topic)
            return produce(producer, topic, load, self.servers)

    def produce_bulk(self, topic: str, load: Load) -> Rate:
        count = 0
        with self.callback_producer(topic, LINGER_MS) as producer:
            _send_first(producer, topic)
            stopwatch = Stopwatch(self.servers)
            for chunk in load.chunks():
                producer.send_many(topic, chunk.values, keys=chunk.keys)
                count += len(chunk)
            producer.flush()
            return stopwatch.stop(count)

    def consume(self, topic: str, records: int) -> Rate:
        with self._consumer("earliest") as consumer:
            count = 0
            stopwatch = Stopwatch(self.servers)
            consumer.assign(partitions_of(topic))
            while count < records:
                count += len(consumer.consume(10_000, 1))
            return stopwatch.stop(count)

    def consume_columns(self, topic: str, records: int) -> Rate:
        with self._consumer("earliest") as consumer:
            count = 0
            stopwatch = Stopwatch(self.servers)
            consumer.assign(partitions_of(topic))
            while count < records:
                count += len(consumer.consume_batch(1) or ())
            return stopwatch.stop(count)

    def send_paced(self, topic: str, records: PacedRecords) -> None:
        def read(ready: threading.Event, over: threading.Event) -> None:
            with self._consumer("latest") as consumer:
                consumer.assign(partitions_of(topic))
                for partition in partitions_of(topic):
                    consumer.position(partition)
                ready.set()
                while not over.is_set():
                    record = consumer.poll(0.1)
                    if record is not None:
                        records.received(record.value or b"")

        with (
            self.callback_producer(topic, 0) as producer,
            in_background(read) if records.are_received else nullcontext(),
        ):
            produce_paced(producer, topic, records)


def _send_first(producer: Producer, topic: str) -> None:
    """Open the connections before the measurement starts, as for the Kafka clients."""
    for partition in range(PARTITIONS):
        producer.send_and_wait(topic, b"", partition=partition)
