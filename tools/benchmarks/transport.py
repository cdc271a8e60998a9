"""``make bench-transport``: compares grpcio with Millstream's transport on one stream between two
processes.

Each message receives a small response. REPEAT sets the number of runs, and medians are printed.
"""

import asyncio
import multiprocessing
import statistics
import time
from multiprocessing.connection import Connection
from typing import Any

import grpc

from millstream.transport import Channel, Limits
from millstream.transport.event_loop import new_event_loop
from millstream_server.runtime.system.memory import keep_big_blocks_on_the_heap
from millstream_server.runtime.transport.server import Server
from tests.cluster.process_status import cpu_seconds
from tools.figures import integer, print_result, progress

# The message size in bytes, the messages in flight, and the total number of messages.
ROWS = ((300, 1, 3_000), (300, 16, 20_000), (64 * 1024, 8, 4_000), (256 * 1024, 4, 1_500))
# The size and the number in flight of the large messages that compete with small ones.
BULK = (256 * 1024, 32)
_SMALL_MESSAGES = 1_000
ENDS = (("grpcio", "grpcio"), ("own", "grpcio"), ("own", "own"))
_MESSAGE_BYTES_MAX = 16 * 1024 * 1024
_METHOD = "/bench.Service/Answer"


async def _answer(_: object, context: grpc.aio.ServicerContext[Any, Any]) -> None:
    while await context.read() is not grpc.aio.EOF:
        await context.write(b"x" * 60)


async def _serve(kind: str, port: Connection) -> None:
    options = (("grpc.max_receive_message_length", _MESSAGE_BYTES_MAX),)
    server: grpc.aio.Server = grpc.aio.server(options=options)
    if kind == "own":
        server = Server(limits=Limits(message_bytes_max=_MESSAGE_BYTES_MAX))
    handler = grpc.stream_stream_rpc_method_handler(_answer)
    server.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler("bench.Service", {"Answer": handler}),)
    )
    number = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    port.send(number)
    await server.wait_for_termination()


def _server_process(kind: str, port: Connection) -> None:
    keep_big_blocks_on_the_heap()  # as nodes do
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        runner.run(_serve(kind, port))


async def _measure(channel: grpc.aio.Channel, pid: int) -> list[dict[str, float]]:
    rows = []
    for size, window, count in ROWS:
        call: Any = channel.stream_stream(_METHOD)()
        room = asyncio.Semaphore(window)
        message = bytes(size)

        async def read(call: Any = call, room: asyncio.Semaphore = room, left: int = count) -> None:
            for _ in range(left):
                await call.read()
                room.release()

        reading = asyncio.create_task(read())
        began_s, own_s, server_s = time.perf_counter(), time.process_time(), cpu_seconds(pid)
        for _ in range(count):
            await room.acquire()
            await call.write(message)
        await reading
        took_s = time.perf_counter() - began_s
        call.cancel()
        rows.append(
            {
                "per_s": count / took_s,
                "client_us": (time.process_time() - own_s) / count * 1e6,
                "server_us": (cpu_seconds(pid) - server_s) / count * 1e6,
            }
        )
    return rows


async def _beside_bulk(channel: grpc.aio.Channel) -> dict[str, float]:
    """Measure the round trip of a small message while large messages fill the connection."""
    size, window = BULK
    bulk: Any = channel.stream_stream(_METHOD)()
    room = asyncio.Semaphore(window)

    async def write() -> None:
        message = bytes(size)
        while True:
            await room.acquire()
            await bulk.write(message)

    async def read() -> None:
        while True:
            await bulk.read()
            room.release()

    tasks = [asyncio.create_task(write()), asyncio.create_task(read())]
    small: Any = channel.stream_stream(_METHOD)()
    took_ms = []
    for _ in range(_SMALL_MESSAGES):
        began_s = time.perf_counter()
        await small.write(b"x" * 300)
        await small.read()
        took_ms.append((time.perf_counter() - began_s) * 1e3)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    small.cancel()
    bulk.cancel()
    percentiles = statistics.quantiles(took_ms, n=100)
    return {"p50_ms": percentiles[49], "p99_ms": percentiles[98]}


async def _connect(kind: str, port: int, pid: int) -> list[dict[str, float]]:
    address = f"127.0.0.1:{port}"
    channel = Channel(address) if kind == "own" else grpc.aio.insecure_channel(address)
    async with channel:
        await channel.channel_ready()
        return [*await _measure(channel, pid), await _beside_bulk(channel)]


def _run(server: str, client: str) -> list[dict[str, float]]:
    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(
        target=_server_process, args=(server, theirs), daemon=True
    )
    process.start()
    try:
        assert process.pid is not None
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            return runner.run(_connect(client, ours.recv(), process.pid))
    finally:
        process.terminate()
        process.join()


def main() -> None:
    """Measure every pair in turn, several times."""
    keep_big_blocks_on_the_heap()
    runs: dict[str, list[list[dict[str, float]]]] = {}
    for number in range(integer("REPEAT", 3)):
        for server, client in ENDS:
            progress(f"run {number + 1}: {server} server, {client} client")
            runs.setdefault(f"{server} server, {client} client", []).append(_run(server, client))
    results = []
    for pair, found in runs.items():
        kinds = [f"{size} B, {window} in flight" for size, window, _ in ROWS]
        kinds.append(f"300 B beside {BULK[1]} x {BULK[0]} B")
        for row, kind in enumerate(kinds):
            medians = {
                key: round(statistics.median(run[row][key] for run in found), 2)
                for key in found[0][row]
            }
            results.append({"pair": pair, "messages": kind, **medians})
            progress(f"{pair:32} {kind:>28}: {medians}")
    print_result({"rows": results})


if __name__ == "__main__":
    main()
