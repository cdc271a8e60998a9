"""Runs a connection of ``make campaign NAME=fuzz`` without a socket, in virtual time."""

import asyncio
from types import SimpleNamespace
from typing import Any

from tests.simulation.world.loop import SimLoop

_SOCKET = SimpleNamespace(family=None, fileno=lambda: -1, setsockopt=lambda *_: None)


class Wire(asyncio.Transport):
    """A transport that passes bytes to a connection as asyncio does, and keeps its output."""

    def __init__(self, connection: Any) -> None:
        super().__init__({"peername": ("127.0.0.1", 1), "socket": _SOCKET})
        self._connection = connection
        self._closing = False
        self.written = bytearray()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """See ``asyncio.BaseTransport``."""
        self._connection = protocol

    def write(self, data: Any) -> None:
        """See ``asyncio.WriteTransport``."""
        self.written += data

    def get_write_buffer_size(self) -> int:
        """See ``asyncio.WriteTransport``."""
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """See ``asyncio.WriteTransport``."""

    def pause_reading(self) -> None:
        """Bytes keep arriving, as they may from the buffers of TLS."""

    def resume_reading(self) -> None:
        """See ``asyncio.ReadTransport``."""

    def can_write_eof(self) -> bool:
        """See ``asyncio.WriteTransport``."""
        return True

    def write_eof(self) -> None:
        """See ``asyncio.WriteTransport``."""

    def is_closing(self) -> bool:
        """See ``asyncio.BaseTransport``."""
        return self._closing

    def close(self) -> None:
        """See ``asyncio.BaseTransport``."""
        if not self._closing:
            self._closing = True
            asyncio.get_running_loop().call_soon(self._connection.connection_lost, None)

    abort = close

    def deliver(self, data: bytes) -> None:
        """Deliver data as if it had been read from a socket."""
        while data and not self._closing:
            buffer = self._connection.get_buffer(-1)
            size = min(len(buffer), len(data))
            assert size, "the read buffer is empty, so asyncio would abort the connection"
            buffer[:size] = data[:size]
            self._connection.buffer_updated(size)
            data = data[size:]


def run(talk: Any) -> None:
    """Run a coroutine, and fail if a callback or a task has raised an exception."""
    loop = SimLoop()
    loop.run_until_complete(talk)
    assert not loop.failures, loop.failures
