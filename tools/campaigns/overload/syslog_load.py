"""Workloads for the syslog ports. Syslog has no responses, so the nodes' metrics give the
throughput."""

import asyncio
import socket

from tools.campaigns.overload.sender import Sender, line

_BURST = 50
# Small enough that the nodes soon store what is left in the sockets after a phase.
_SEND_BUFFER_BYTES = 16 * 1024


def _message(sender: Sender, number: int) -> bytes:
    return b"<14>1 - - load - - - %s\n" % line(sender.name, number)


async def tcp(sender: Sender) -> None:
    """Every line that the kernel has accepted must be stored."""
    loop, acknowledged = asyncio.get_running_loop(), sender.tally.acknowledged
    with socket.socket() as endpoint:
        endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
        endpoint.setblocking(False)
        await loop.sock_connect(endpoint, ("127.0.0.1", sender.target.syslog_port))
        while count := await sender.take(_BURST):
            first = acknowledged[sender.name]
            data = b"".join(_message(sender, first + index) for index in range(count))
            await loop.sock_sendall(endpoint, data)
            acknowledged[sender.name] += count
            await asyncio.sleep(0)


async def udp(sender: Sender) -> None:
    """Every datagram must be stored, or counted as dropped."""
    number = 0
    with socket.socket(type=socket.SOCK_DGRAM) as endpoint:
        endpoint.connect(("127.0.0.1", sender.target.syslog_port))
        while count := await sender.take(_BURST):
            for index in range(count):
                endpoint.send(_message(sender, number + index))
            number += count
            sender.tally.datagrams += count
            await asyncio.sleep(0)
