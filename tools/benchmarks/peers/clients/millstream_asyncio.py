"""Millstream's asyncio client."""

import asyncio
from contextlib import AsyncExitStack

from millstream import AsyncConsumer, AsyncProducer, MillstreamError
from tools.benchmarks.peers.awaited import consume, produce, read_paced, send_first
from tools.benchmarks.peers.client import LINGER_MS
from tools.benchmarks.peers.clients.millstream_topics import MillstreamClient, partitions_of
from tools.benchmarks.peers.log_lines import Load
from tools.benchmarks.peers.paced import PacedRecords, send_paced
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch


class Client(MillstreamClient):
    """``AsyncProducer`` and ``AsyncConsumer``."""

    def _producer(self, linger_ms: int) -> AsyncProducer:
        return AsyncProducer(
            bootstrap_servers=self.connection["bootstrap"],
            linger_ms=linger_ms,
            partitioner="consistent_random",
        )

    def _consumer(self, offset_reset: str) -> AsyncConsumer:
        bootstrap = self.connection["bootstrap"]
        return AsyncConsumer(bootstrap_servers=bootstrap, auto_offset_reset=offset_reset)

    async def produce(self, topic: str, load: Load) -> Rate:
        async with self._producer(LINGER_MS) as producer:
            return await produce(producer, topic, load, self.servers)

    async def produce_bulk(self, topic: str, load: Load) -> Rate:
        async with self._producer(LINGER_MS) as producer:
            await send_first(producer, topic)
            count = 0
            stopwatch = Stopwatch(self.servers)
            for chunk in load.chunks():
                await producer.send_many(topic, chunk.values, keys=chunk.keys)
                count += len(chunk)
            await producer.flush()
            return stopwatch.stop(count)

    async def consume(self, topic: str, records: int) -> Rate:
        async with self._consumer("earliest") as consumer:
            return await consume(consumer, partitions_of(topic), records, self.servers)

    async def consume_columns(self, topic: str, records: int) -> Rate:
        async with self._consumer("earliest") as consumer:
            count = 0
            stopwatch = Stopwatch(self.servers)
            consumer.assign(partitions_of(topic))
            while count < records:
                count += len(await consumer.consume_batch(1) or ())
            return stopwatch.stop(count)

    async def send_paced(self, topic: str, records: PacedRecords) -> None:
        async with AsyncExitStack() as stack:
            producer = await stack.enter_async_context(self._producer(0))
            reading = None
            if records.are_received:
                consumer = await stack.enter_async_context(self._consumer("latest"))
                consumer.assign(partitions_of(topic))
                for partition in partitions_of(topic):
                    await consumer.position(partition)
                reading = asyncio.create_task(read_paced(consumer, records))

            async def send(partition: int, key: bytes, value: bytes) -> None:
                await producer.send_and_wait(topic, value, key=key, partition=partition)

            await send_paced(records, send, (MillstreamError,))
            if reading is not None:
                reading.cancel()
