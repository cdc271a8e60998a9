"""A producer that sends one record per request, and a consumer that reads the records."""

import asyncio
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from typing import Any

from millstream import AsyncConsumer, AsyncProducer, TopicPartition
from millstream.transport.event_loop import new_event_loop
from tests.cluster.request_cost.versions import PARTITIONS, BenchmarkError

VALUE = b"x" * 100
_TIMEOUT_S = 60


class SingleRecords:
    """Keeps at most one record per partition in flight. Each partition has a different leader, so
    no request can hold two records."""

    def __init__(self, producer: AsyncProducer, consumer: AsyncConsumer, topic: str) -> None:
        self._producer = producer
        self._consumer = consumer
        self._topic = topic
        # For each partition, the times at which the consumer received its records.
        self._arrivals = [asyncio.Queue[float]() for _ in range(PARTITIONS)]

    async def send(self, partition: int) -> float:
        """Send a record, and wait until it is acknowledged and consumed. Return the seconds until
        the consumer had it."""
        sent_s = time.perf_counter()
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                await self._producer.send_and_wait(self._topic, VALUE, partition=partition)
                return await self._arrivals[partition].get() - sent_s
        except TimeoutError:
            raise BenchmarkError(f"a record did not arrive within {_TIMEOUT_S} s") from None

    async def send_paced(self, rate: int, seconds: float) -> list[float]:
        """Send to the partitions in rotation at a fixed rate, and return the latencies. A record
        is late if the previous record of its partition is still in flight."""
        begin_s = time.perf_counter()
        latencies_s = []

        async def send_to(partition: int) -> None:
            for number in range(partition, round(rate * seconds), PARTITIONS):
                await asyncio.sleep(begin_s + number / rate - time.perf_counter())
                latencies_s.append(await self.send(partition))

        await asyncio.gather(*map(send_to, range(PARTITIONS)))
        return latencies_s

    async def read(self) -> None:
        """Consume records until cancelled."""
        async for record in self._consumer:
            self._arrivals[record.partition].put_nowait(time.perf_counter())


@asynccontextmanager
async def single_records(
    servers: str, topic: str, token: str | None = None
) -> AsyncIterator[SingleRecords]:
    """Connect to a new topic, and send the first record of each partition."""
    async with (
        AsyncProducer(bootstrap_servers=servers, token=token, linger_ms=0) as producer,
        AsyncConsumer(
            bootstrap_servers=servers, token=token, auto_offset_reset="earliest"
        ) as consumer,
        asyncio.TaskGroup() as tasks,
    ):
        consumer.assign([TopicPartition(topic, number) for number in range(PARTITIONS)])
        records = SingleRecords(producer, consumer, topic)
        reading = tasks.create_task(records.read())
        await asyncio.gather(*map(records.send, range(PARTITIONS)))
        yield records
        reading.cancel()


def run[Result](main: Coroutine[Any, Any, Result]) -> Result:
    """Run a coroutine on the event loop that the SDK prefers."""
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(main)
