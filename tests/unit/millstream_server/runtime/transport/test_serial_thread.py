"""A server decompresses one large message at a time, however many clients send."""

import asyncio
import threading

import grpc

from millstream.transport import Limits
from millstream.transport.messages import gunzip
from millstream.transport.serial_thread import SerialThread
from millstream_server.runtime.transport.server import Server


async def test_the_work_of_a_cancelled_caller_finishes_before_the_next_begins():
    thread, may_finish, finished = SerialThread("test"), threading.Event(), []
    first = asyncio.create_task(thread.run(lambda: finished.append(may_finish.wait(60))))
    second = asyncio.create_task(thread.run(lambda: finished.append("second")))
    for task in (first, second):
        await asyncio.sleep(0.01)
        task.cancel()
    may_finish.set()
    assert await thread.run(finished.copy) == [True]
    thread.close()


async def test_a_large_message_reaches_its_handler_before_the_next_is_decompressed():
    events = []

    def decompress(data, bytes_max):
        message = gunzip(data, bytes_max)
        events.append("decompressed")
        return message

    async def handle(request, context):
        events.append("handled")
        return b""

    server = Server(Limits(encodings={b"gzip": decompress}))
    handlers = {"Take": grpc.unary_unary_rpc_method_handler(handle)}
    server.add_registered_method_handlers("test.Service", handlers)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    options = [("grpc.enable_http_proxy", 0)]
    async with grpc.aio.insecure_channel(address, options, grpc.Compression.Gzip) as channel:
        take = channel.unary_unary("/test.Service/Take")
        await asyncio.gather(*(take(bytes(2_000_000)) for _ in range(8)))
    await server.stop(None)
    assert events == ["decompressed", "handled"] * 8
