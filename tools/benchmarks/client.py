"""Runs one workload in its own process, so that its CPU time is separate from the servers'.

``python -m tools.benchmarks.client WORKLOAD PARAMETERS`` takes the parameters as JSON and prints
one JSON row. Rates are measured from the first send to the last acknowledgement, or from
subscribing to the last record.
"""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

from millstream import (
    AsyncConsumer,
    AsyncProducer,
    BufferFullError,
    Producer,
    TopicPartition,
)
from millstream.transport.event_loop import new_event_loop
from tools.benchmarks.records import make_records

# The warm-up period, whose records are excluded from the latencies.
LATENCY_WARM_S = 2
Parameters = dict[str, Any]
Row = dict[str, Any]


def rate_row(count: int, size: int, seconds: float, cpu: float) -> Row:
    return {
        "records_per_second": round(count / seconds),
        "mb_per_second": round(count * size / seconds / 1e6, 1),
        "client_cpu_us_per_record": round(cpu / count * 1e6, 2),
        "seconds": round(seconds, 3),
    }


class Measured:
    """Wall and CPU time of a block."""

    def __enter__(self) -> "Measured":
        self._wall, self._cpu = time.perf_counter(), time.process_time()
        return self

    def __exit__(self, *_: object) -> None:
        self.seconds = time.perf_counter() - self._wall
        self.cpu = time.process_time() - self._cpu


def _connection(parameters: Parameters) -> dict[str, Any]:
    return {
        "bootstrap_servers": parameters["bootstrap"],
        "token_file": parameters.get("token_file"),
    }


def _producer_config(parameters: Parameters) -> dict[str, Any]:
    return {
        **_connection(parameters),
        "compression_type": parameters.get("codec", "none"),
        "linger_ms": 5,
        **parameters.get("producer", {}),
    }


async def produce_receipts(parameters: Parameters) -> Row:
    """Measure ``AsyncProducer.send``, keeping every receipt and checking it at the end."""
    count, size = parameters["records"], parameters["size"]
    keys, values = make_records(count, size)
    topic = parameters["topic"]
    async with AsyncProducer(**_producer_config(parameters)) as producer:
        await producer.send_and_wait(topic, b"warm")
        with Measured() as measured:
            receipts = []
            for key, value in zip(keys, values, strict=True):
                receipts.append(await producer.send(topic, value, key=key))
            await producer.flush()
        assert all(receipt.done() for receipt in receipts)
        assert receipts[-1].result().offset >= 0
    return rate_row(count, size, measured.seconds, measured.cpu)


async def produce_many(parameters: Parameters) -> Row:
    """Measure ``AsyncProducer.send_many`` with 5,000 records per call."""
    count, size = parameters["records"], parameters["size"]
    keys, values = make_records(count, size)
    topic = parameters["topic"]
    async with AsyncProducer(**_producer_config(parameters)) as producer:
        await producer.send_and_wait(topic, b"warm")
        with Measured() as measured:
            for begin in range(0, count, 5000):
                end = begin + 5000
                await producer.send_many(topic, values[begin:end], keys=keys[begin:end])
            await producer.flush()
    return rate_row(count, size, measured.seconds, measured.cpu)


def produce_callbacks(parameters: Parameters) -> Row:
    """Producer.produce with a callback per record, as users of confluent-kafka write it."""
    count, size = parameters["records"], parameters["size"]
    keys, values = make_records(count, size)
    topic = parameters["topic"]
    delivered = 0

    def on_delivery(error: Exception | None, record: object) -> None:
        nonlocal delivered
        if error is None:
            delivered += 1

    with Producer(**_producer_config(parameters)) as producer:
        producer.send_and_wait(topic, b"warm")
        with Measured() as measured:
            for key, value in zip(keys, values, strict=True):
                while True:
                    try:
                        producer.produce(topic, value, key, on_delivery=on_delivery)
                        break
                    except BufferFullError:
                        producer.poll(0.01)
            producer.flush()
    assert delivered == count, f"{delivered} of {count} delivered"
    return rate_row(count, size, measured.seconds, measured.cpu)


async def consume_batches(parameters: Parameters) -> Row:
    """AsyncConsumer.getmany over the whole topic, an object per record."""
    wanted, size = parameters["records"], parameters["size"]
    async with AsyncConsumer(**_connection(parameters), auto_offset_reset="earliest") as consumer:
        consumer.assign([TopicPartition(parameters["topic"], n) for n in range(3)])
        with Measured() as measured:
            got = 0
            while got < wanted:
                batches = await consumer.getmany(timeout_ms=10_000, max_records=100_000)
                if not batches:
                    raise RuntimeError(f"received only {got} of {wanted} records")
                got += sum(map(len, batches.values()))
    return rate_row(got, size, measured.seconds, measured.cpu)


async def consume_iterate(parameters: Parameters) -> Row:
    """``async for`` over the whole topic."""
    wanted, size = parameters["records"], parameters["size"]
    async with AsyncConsumer(**_connection(parameters), auto_offset_reset="earliest") as consumer:
        consumer.assign([TopicPartition(parameters["topic"], n) for n in range(3)])
        with Measured() as measured:
            got = 0
            async for _ in consumer:
                got += 1
                if got >= wanted:
                    break
    return rate_row(got, size, measured.seconds, measured.cpu)


def percentiles(latencies_s: list[float]) -> Row:
    """Return the p50, p99 and p99.9 latencies in milliseconds."""
    ordered = sorted(latencies_s)

    def at(fraction: float) -> float:
        return round(ordered[min(len(ordered) - 1, int(len(ordered) * fraction))] * 1e3, 2)

    return {"p50_ms": at(0.5), "p99_ms": at(0.99), "p999_ms": at(0.999)}


async def latency(parameters: Parameters) -> Row:
    """Measure the latency from ``send`` to the consumer, at a fixed rate and with
    ``linger_ms=0``."""
    rate, seconds, topic = parameters["rate"], parameters["seconds"], parameters["topic"]
    warm = rate * LATENCY_WARM_S
    total = warm + rate * seconds
    sent_at = [0.0] * total
    latencies: list[float] = []
    config = {**_producer_config(parameters), "linger_ms": 0}
    async with (
        AsyncProducer(**config) as producer,
        AsyncConsumer(**_connection(parameters), auto_offset_reset="latest") as consumer,
    ):
        parts = [TopicPartition(topic, n) for n in range(3)]
        consumer.assign(parts)
        for part in parts:
            await consumer.position(part)

        async def receive() -> None:
            got = 0
            while got < total:
                for records in (await consumer.getmany(timeout_ms=10_000)).values():
                    now = time.perf_counter()
                    for record in records:
                        number = int(record.value[:12])
                        got += 1
                        if number >= warm:
                            latencies.append(now - sent_at[number])

        receiving = asyncio.ensure_future(receive())
        await asyncio.sleep(0.5)
        with Measured() as measured:
            begin = time.perf_counter()
            for number in range(total):
                due = begin + number / rate
                if (delay := due - time.perf_counter()) > 0:
                    await asyncio.sleep(delay)
                sent_at[number] = time.perf_counter()
                value = b"%012d" % number + b"x" * (parameters["size"] - 12)
                await producer.send(topic, value, key=b"%d" % (number % 1000))
            await asyncio.wait_for(receiving, 30)
    return {
        **percentiles(latencies),
        "client_cpu_us_per_record": round(measured.cpu / total * 1e6, 2),
    }


ASYNC: dict[str, Callable[[Parameters], Awaitable[Row]]] = {
    "produce-receipts": produce_receipts,
    "produce-many": produce_many,
    "consume-getmany": consume_batches,
    "consume-iterate": consume_iterate,
    "latency": latency,
}
SYNC: dict[str, Callable[[Parameters], Row]] = {"produce-callbacks": produce_callbacks}


def main() -> None:
    name, parameters = sys.argv[1], json.loads(sys.argv[2])
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        row = SYNC[name](parameters) if name in SYNC else runner.run(ASYNC[name](parameters))
    print(json.dumps(row))


if __name__ == "__main__":
    main()
