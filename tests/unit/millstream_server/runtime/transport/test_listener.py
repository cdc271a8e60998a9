"""A port that closes while a client connects."""

import asyncio
import socket

import pytest

from millstream_server.runtime.transport.listener import TcpListener


class Connection(asyncio.Protocol):
    def __init__(self, transports):
        self.transports = transports

    def connection_made(self, transport):
        self.transports.append(transport)


@pytest.mark.parametrize("iterations", range(10))
async def test_a_connection_that_was_made_stays_usable_when_the_port_closes(iterations):
    listener = TcpListener("127.0.0.1:0", None, lambda peer, reason: None)
    transports, failed = [], []
    with socket.create_connection(("127.0.0.1", listener.port)) as client:
        listener.start(lambda: Connection(transports), failed.append)
        for _ in range(iterations):
            await asyncio.sleep(0)
        await listener.close()
        for transport in transports:
            transport.write(b"goodbye")
            transport.close()
            assert await asyncio.to_thread(client.recv, 100) == b"goodbye"
    assert not failed
