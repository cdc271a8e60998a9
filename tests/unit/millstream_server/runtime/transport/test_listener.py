"""A port that closes while a client connects, and the address families of a port."""

import asyncio
import errno
import socket

import pytest

from millstream_server.runtime.transport.listener import TcpListener, bind_sockets
from millstream_server.runtime.transport.peers import address_of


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


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
def test_the_ipv6_wildcard_means_ipv4_on_a_kernel_without_ipv6(monkeypatch, kind):
    bound = []

    class Ipv4Socket(socket.socket):
        def __init__(self, family, kind=socket.SOCK_STREAM):
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, kind)

        def bind(self, address):
            bound.append(address)
            super().bind(("127.0.0.1", 0))

    monkeypatch.setattr(socket, "socket", Ipv4Socket)
    [endpoint] = bind_sockets("[::]:9092", kind)
    endpoint.close()
    assert bound == [("0.0.0.0", 9092)]
    with pytest.raises(RuntimeError, match="not supported"):
        bind_sockets("[::1]:9092", kind)


def test_an_ipv4_client_of_an_ipv6_socket_keeps_its_address():
    assert address_of(("::ffff:10.0.0.1", 80, 0, 0)) == address_of(("10.0.0.1", 80))
    assert address_of(("::ffff:1", 80, 0, 0)) == "ipv6:%5B::ffff:1%5D:80"
