"""Kafka's client aiokafka."""

import asyncio
from contextlib import AsyncExitStack

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError

from tools.benchmarks.peers.awaited import consume, produce, read_paced, send_first
from tools.benchmarks.peers.client import LINGER_MS
from tools.benchmarks.peers.clients.kafka_topics import KafkaClient
from tools.benchmarks.peers.log_lines import PARTITIONS, Load
from tools.benchmarks.peers.paced import PacedRecords, send_paced
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch

# aiokafka's default of 16 KiB halves its throughput.
_BATCH_BYTES = 128 * 1024


class Client(KafkaClient):
    """``AIOKafkaProducer`` and ``AIOKafkaConsumer``."""

    def _producer(self, linger_ms: int) -> AIOKafkaProducer:
        return AIOKafkaProducer(
            bootstrap_servers=self.connection["bootstrap"],
            acks="all",
            enable_idempotence=True,
            linger_ms=linger_ms,
            max_batch_size=_BATCH_BYTES,
        )

    def _consumer(self) -> AIOKafkaConsumer:
        return AIOKafkaConsumer(
            bootstrap_servers=self.connection["bootstrap"],
            enable_auto_commit=False,
            auto_offset_reset="earliest",
        )

    async def produce(self, topic: str, load: Load) -> Rate:
        async with self._producer(LINGER_MS) as producer:
            return await produce(producer, topic, load, self.servers)

    async def produce_bulk(self, topic: str, load: Load) -> Rate:
        async with self._producer(LINGER_MS) as producer:
            await send_first(producer, topic)
            count, receipts = 0, []
            stopwatch = Stopwatch(self.servers)
            batches = [producer.create_batch() for _ in range(PARTITIONS)]
            for chunk in load.chunks():
                for partition, key, value in chunk:
                    while batches[partition].append(key=key, value=value, timestamp=None) is None:
                        full, batches[partition] = batches[partition], producer.create_batch()
                        receipts.append(await producer.send_batch(full, topic, partition=partition))
                count += len(chunk)
            for partition, batch in enumerate(batches):
                receipts.append(await producer.send_batch(batch, topic, partition=partition))
            await asyncio.gather(*receipts)
            return stopwatch.stop(count)

    async def consume(self, topic: str, records: int) -> Rate:
        async with self._consumer() as consumer:
            return await consume(consumer, _partitions(topic), records, self.servers)

    async def send_paced(self, topic: str, records: PacedRecords) -> None:
        async with AsyncExitStack() as stack:
            producer = await stack.enter_async_context(self._producer(0))
            await producer.partitions_for(topic)
            reading = None
            if records.are_received:
                consumer = await stack.enter_async_context(self._consumer())
                # The topic is empty, so the earliest offset is also the latest.
                consumer.assign(_partitions(topic))
                for partition in _partitions(topic):
                    await consumer.position(partition)
                reading = asyncio.create_task(read_paced(consumer, records))

            async def send(partition: int, key: bytes, value: bytes) -> None:
                await producer.send_and_wait(topic, value, key, partition)

            await send_paced(records, send, (KafkaError,))
            if reading is not None:
                reading.cancel()


def _partitions(topic: str) -> list[TopicPartition]:
    return [TopicPartition(topic, number) for number in range(PARTITIONS)]
