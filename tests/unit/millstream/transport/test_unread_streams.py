"""Streams that a client does not read never stop the other calls of its connection."""

import asyncio

import grpc

from millstream.transport.channel import Channel

MESSAGE = b"x" * 250_000
# Their windows together exceed what a server holds for one connection.
UNREAD_STREAMS = 40


async def endless(request, context):
    while True:
        yield MESSAGE


async def test_a_stream_flows_beside_many_unread_streams():
    handlers = {"Endless": grpc.unary_stream_rpc_method_handler(endless)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("test", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    channel = Channel(f"127.0.0.1:{port}")
    try:
        start = channel.unary_stream("/test/Endless")
        unread = [start(b"") for _ in range(UNREAD_STREAMS)]
        active = start(b"")
        async with asyncio.timeout(60):
            for _ in range(10 * UNREAD_STREAMS):
                assert await active.read() == MESSAGE
            for call in unread:
                assert await call.read() == MESSAGE
    finally:
        await channel.close()
        await server.stop(0)
