"""The client of the bare path (see ``bare_path``). It runs in its own process.

``python -m tools.benchmarks.bare_client WORKLOAD PARAMETERS`` prints one JSON row. Like
``tools.benchmarks.client``, it measures from the first send to the last acknowledgement.
"""

import asyncio
import json
import sys
import time
from typing import Any

from millstream.transport import Channel
from millstream.transport.event_loop import new_event_loop
from millstream_server.runtime.network.channels import OPTIONS
from millstream_server.runtime.system.memory import keep_big_blocks_on_the_heap
from tools.benchmarks.bare_node import SERVICE
from tools.benchmarks.client import Measured, percentiles

# Messages in flight per partition, as in Millstream's producer.
_IN_FLIGHT = 5
Row = dict[str, Any]


def _streams(ports: list[int], method: str) -> list[Any]:
    channels = [Channel(f"127.0.0.1:{port}", OPTIONS) for port in ports]
    return [channel.stream_stream(f"/{SERVICE}/{method}")() for channel in channels]


async def _send(call: Any, message: bytes, count: int, before: int = 0) -> int:
    """Send a message ``count`` times on a stream that has already carried ``before`` bytes. Wait
    for all acknowledgements, and return the stream's total number of bytes."""
    size, total = len(message), before + len(message) * count
    sent = acknowledged = before
    while acknowledged < total:
        while sent < total and sent - acknowledged < _IN_FLIGHT * size:
            await call.write(message)
            sent += size
        acknowledged = int.from_bytes(await call.read(), "big")
    return total


async def produce(parameters: Row) -> Row:
    """Send the same number of equally sized messages to each leader."""
    message, count = bytes(parameters["message_bytes"]), parameters["messages_each"]
    calls = _streams(parameters["ports"], "Produce")
    before = await asyncio.gather(*(_send(call, b"warm", 1) for call in calls))
    with Measured() as measured:
        await asyncio.gather(
            *(_send(call, message, count, sent) for call, sent in zip(calls, before, strict=True))
        )
    return {"seconds": measured.seconds}


async def consume(parameters: Row) -> Row:
    """Read the last ``bytes_each`` bytes that were produced to each leader."""
    wanted = parameters["bytes_each"]

    async def read(call: Any) -> None:
        got = 0
        while got < wanted:
            got += len(await call.read())

    calls = _streams(parameters["ports"], "Fetch")
    with Measured() as measured:
        for call in calls:
            await call.write(wanted.to_bytes(8, "big"))
            await call.read()
        await asyncio.gather(*map(read, calls))
    return {"seconds": measured.seconds}


async def latency(parameters: Row) -> Row:
    """Measure end-to-end latency at a fixed rate, with one message per record."""
    rate, total, size = parameters["rate"], parameters["total"], parameters["message_bytes"]
    message = bytes(size)
    sent_at = [0.0] * total
    latencies = [0.0] * total

    async def receive(call: Any, first: int) -> None:
        got_bytes = wanted_bytes = 0
        now = 0.0
        for number in range(first, total, len(calls)):
            wanted_bytes += size
            while got_bytes < wanted_bytes:
                got_bytes += len(await call.read())
                now = time.perf_counter()
            latencies[number] = now - sent_at[number]

    async def drain(call: Any) -> None:
        while True:
            await call.read()

    readers = _streams(parameters["ports"], "Fetch")
    for reader in readers:
        await reader.write(bytes(8))
        await reader.read()
    calls = _streams(parameters["ports"], "Produce")
    draining = [asyncio.create_task(drain(call)) for call in calls]
    receiving = asyncio.gather(*(receive(reader, n) for n, reader in enumerate(readers)))
    with Measured() as measured:
        begin = time.perf_counter()
        for number in range(total):
            if (delay := begin + number / rate - time.perf_counter()) > 0:
                await asyncio.sleep(delay)
            sent_at[number] = time.perf_counter()
            await calls[number % len(calls)].write(message)
        await receiving
    for task in draining:
        task.cancel()
    return {
        **percentiles(latencies[parameters["warm"] :]),
        "client_cpu_us_per_record": round(measured.cpu / total * 1e6, 2),
    }


WORKLOADS = {"produce": produce, "consume": consume, "latency": latency}

if __name__ == "__main__":
    keep_big_blocks_on_the_heap()
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        print(json.dumps(runner.run(WORKLOADS[sys.argv[1]](json.loads(sys.argv[2])))))
