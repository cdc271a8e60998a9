"""An HTTP proxy on loopback that delays, fails and counts the requests to an S3 server."""

import asyncio
import contextlib
import re
import socket
import threading
from collections import Counter
from collections.abc import Callable
from random import Random
from urllib.parse import urlsplit

_CHUNK_BYTES = 1024 * 1024


def response(status: int, body: str) -> bytes:
    """Return an HTTP response, after which the connection closes."""
    head = f"HTTP/1.1 {status} Injected\r\nContent-Length: {len(body)}\r\nConnection: close"
    return f"{head}\r\n\r\n{body}".encode()


def error_response(status: int, code: str, message: str = "Injected fault") -> bytes:
    """Return an error in S3's format."""
    return response(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>")


class StoreProxy:
    """A context manager that serves on its own thread. The faults may change at any time."""

    def __init__(self, upstream: str, seed: int = 0) -> None:
        self.delay_ms = 0
        # Closes each connection when a request arrives.
        self.down = False
        # The probabilities that a request gets a 503, and that it takes effect without a response.
        self.fail = 0.0
        self.lose_response = 0.0
        # Receives each request's first line and its body, which it may change. It returns a
        # response, or None to forward the request.
        self.intercept: Callable[[str, bytearray], bytes | None] = lambda _line, _body: None
        self.requests: Counter[str] = Counter()
        # Both include the headers.
        self.uploaded_bytes = 0
        self.downloaded_bytes = 0
        self._upstream = urlsplit(upstream)
        self._random = Random(seed)

    def __enter__(self) -> "StoreProxy":
        listener = socket.create_server(("127.0.0.1", 0))
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.endpoint = f"http://127.0.0.1:{listener.getsockname()[1]}"
        self._loop = asyncio.new_event_loop()
        self._stopping = asyncio.Event()
        self._thread = threading.Thread(target=self._run, args=(listener,), daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *_) -> None:
        self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join()

    def _run(self, listener: socket.socket) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            serving = asyncio.start_server(self._serve, sock=listener, backlog=1024)
            with contextlib.closing(runner.run(serving)):
                runner.run(self._stopping.wait())

    async def _serve(self, client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        with (
            contextlib.suppress(OSError, EOFError, asyncio.CancelledError),
            contextlib.ExitStack() as stack,
        ):
            stack.callback(to_client.close)
            server, to_server = await asyncio.open_connection(
                self._upstream.hostname, self._upstream.port, limit=_CHUNK_BYTES
            )
            stack.callback(to_server.close)
            losing = asyncio.Event()
            stack.callback(asyncio.create_task(self._relay(server, to_client, losing)).cancel)
            while True:
                line, head, body = await self._receive(client)
                await asyncio.sleep(self.delay_ms / 1000)
                if self.down:
                    return
                injected = self.intercept(line, body)
                if self._random.random() < self.fail:
                    injected = error_response(503, "ServiceUnavailable")
                if injected:
                    to_client.write(injected)
                    return
                if self._random.random() < self.lose_response:
                    losing.set()
                to_server.write(head + body)
                await to_server.drain()

    async def _receive(self, client: asyncio.StreamReader) -> tuple[str, bytes, bytearray]:
        head = await client.readuntil(b"\r\n\r\n")
        length = re.search(rb"(?i)\r\ncontent-length: *(\d+)", head)
        body = bytearray(await client.readexactly(int(length[1]) if length else 0))
        line = head.partition(b"\r\n")[0].decode()
        self.requests[line.split()[0]] += 1
        self.uploaded_bytes += len(head) + len(body)
        return line, head, body

    async def _relay(
        self, server: asyncio.StreamReader, to_client: asyncio.StreamWriter, losing: asyncio.Event
    ) -> None:
        with contextlib.suppress(OSError), contextlib.closing(to_client):
            while (data := await server.read(_CHUNK_BYTES)) and not losing.is_set():
                self.downloaded_bytes += len(data)
                to_client.write(data)
                await to_client.drain()
