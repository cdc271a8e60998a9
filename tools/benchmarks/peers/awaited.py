"""Workloads shared by aiokafka and Millstream's asyncio client."""

from collections.abc import Collection
from typing import Any

from tools.benchmarks.peers.log_lines import PARTITIONS, Load
from tools.benchmarks.peers.paced import PacedRecords
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch


async def produce(producer: Any, topic: str, load: Load, servers: Collection[int]) -> Rate:
    """Send all records, one per call, and wait for their acknowledgements."""
    await send_first(producer, topic)
    receipts = []
    stopwatch = Stopwatch(servers)
    for chunk in load.chunks():
        for partition, key, value in chunk:
            receipts.append(await producer.send(topic, value, key=key, partition=partition))
    await producer.flush()
    rate = stopwatch.stop(len(receipts))
    for receipt in receipts:
        receipt.result()
    return rate


async def send_first(producer: Any, topic: str) -> None:
    """Warm up the producer. Its first records wait up to a second for connections and a producer
    id."""
    for partition in range(PARTITIONS):
        await producer.send_and_wait(topic, b"", partition=partition)


async def consume(
    consumer: Any, partitions: list[Any], records: int, servers: Collection[int]
) -> Rate:
    """Read partitions from the start, an object for each record."""
    count = 0
    stopwatch = Stopwatch(servers)
    consumer.assign(partitions)
    while count < records:
        batches = await consumer.getmany(timeout_ms=1000, max_records=10_000)
        count += sum(map(len, batches.values()))
    return stopwatch.stop(count)


async def read_paced(consumer: Any, records: PacedRecords) -> None:
    """Read records until cancelled."""
    while True:
        for batch in (await consumer.getmany(timeout_ms=1000)).values():
            for record in batch:
                records.received(record.value or b"")
