"""Servers and clients of gRPC, one kind against the other."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import grpc

from millstream.transport import Channel, Limits
from millstream_server.runtime.transport.server import Server

MESSAGE_BYTES_MAX = 1024 * 1024
OPTIONS = (("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),)
Handlers = dict[str, Any]


def grpcio_server() -> grpc.aio.Server:
    return grpc.aio.server(options=OPTIONS)


def own_server() -> grpc.aio.Server:
    return Server(limits=Limits(message_bytes_max=MESSAGE_BYTES_MAX))


def grpcio_channel(address: str) -> grpc.aio.Channel:
    return grpc.aio.insecure_channel(address, options=OPTIONS)


def own_channel(address: str) -> grpc.aio.Channel:
    return Channel(address, OPTIONS)


SERVERS: dict[str, Callable[[], grpc.aio.Server]] = {"grpcio": grpcio_server, "own": own_server}
CHANNELS: dict[str, Callable[[str], grpc.aio.Channel]] = {
    "grpcio": grpcio_channel,
    "own": own_channel,
}


@dataclass
class Peers:
    """A running server, and a channel to it."""

    server: grpc.aio.Server
    channel: grpc.aio.Channel
    address: str
    server_kind: str
    client_kind: str

    def unary(self, method: str) -> Any:
        return self.channel.unary_unary(f"/test.Service/{method}")

    def answers(self, method: str) -> Any:
        return self.channel.unary_stream(f"/test.Service/{method}")

    def requests(self, method: str) -> Any:
        return self.channel.stream_unary(f"/test.Service/{method}")

    def both(self, method: str) -> Any:
        return self.channel.stream_stream(f"/test.Service/{method}")


@asynccontextmanager
async def peers(server_kind: str, client_kind: str, handlers: Handlers) -> AsyncIterator[Peers]:
    """Serve these handlers as ``test.Service``."""
    server = SERVERS[server_kind]()
    server.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler("test.Service", handlers),)
    )
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    address = f"127.0.0.1:{port}"
    channel = CHANNELS[client_kind](address)
    try:
        yield Peers(server, channel, address, server_kind, client_kind)
    finally:
        await channel.close()
        await server.stop(None)
