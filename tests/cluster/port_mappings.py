"""Port mappings, like those of Docker or a load balancer, that record what clients receive."""

import asyncio
import contextlib
import ssl
import threading
from functools import partial
from pathlib import Path

_CHUNK_BYTES = 64 * 1024


class PortMappings:
    """Forwards loopback ports on a thread. To see the responses, it decrypts and re-encrypts them
    with the listener's own certificate."""

    def __init__(self, certificate: Path, key: Path, ca: Path) -> None:
        #: The bytes that each connection's client has received.
        self.received: list[bytearray] = []
        self._front = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._front.load_cert_chain(certificate, key)
        self._front.set_alpn_protocols(["h2"])
        self._back = ssl.create_default_context(cafile=ca)
        self._servers: list[asyncio.Server] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def add(self, target_port: int) -> int:
        """Return a free port that leads to the target port."""
        accept = partial(self._forward, target_port)
        starting = asyncio.start_server(accept, "127.0.0.1", 0, ssl=self._front)
        self._servers.append(asyncio.run_coroutine_threadsafe(starting, self._loop).result())
        port: int = self._servers[-1].sockets[0].getsockname()[1]
        return port

    def close(self) -> None:
        """Close all ports and connections."""
        asyncio.run_coroutine_threadsafe(self._close(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _close(self) -> None:
        for server in self._servers:
            server.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _forward(
        self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self.received.append(received := bytearray())
        try:
            with contextlib.suppress(OSError, asyncio.CancelledError):
                from_node, to_node = await asyncio.open_connection(
                    "127.0.0.1", port, ssl=self._back, server_hostname="localhost"
                )
                await asyncio.gather(
                    _copy(reader, to_node, bytearray()), _copy(from_node, writer, received)
                )
        finally:
            writer.transport.abort()


async def _copy(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seen: bytearray
) -> None:
    try:
        with contextlib.suppress(OSError):
            while data := await reader.read(_CHUNK_BYTES):
                seen += data
                writer.write(data)
                await writer.drain()
    finally:
        writer.transport.abort()
