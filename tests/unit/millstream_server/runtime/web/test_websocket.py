"""WebSockets over real connections."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import InvalidStatus

from millstream.transport import Limits
from millstream_server.runtime.transport.server import Server
from millstream_server.runtime.web.call import WebContext
from millstream_server.runtime.web.front import WebFront
from millstream_server.runtime.web.routes import HttpRoute
from millstream_server.runtime.web.websocket import WebSocket
from tests.fakes.certificate_authority import LOOPBACK, Authority
from tests.unit.millstream_server.runtime.web.test_front import ORIGIN, request, response

HANDSHAKE = {
    "connection": "Upgrade",
    "upgrade": "websocket",
    "sec_websocket_key": "dGhlIHNhbXBsZSBub25jZQ==",
    "sec_websocket_version": "13",
}


class Feed:
    """Sends the messages of a queue, and closes the WebSocket at an empty one."""

    def __init__(self, timeout_s: float) -> None:
        routes = [HttpRoute("/feed", {b"GET": self._serve})]
        front = WebFront([ORIGIN], lambda *_: None, timeout_s, routes=routes)
        self.server = Server(Limits(1000), held_bytes_max=10_000, web=front)
        self.port = 0
        self.messages: asyncio.Queue[str] = asyncio.Queue()
        self.ended = asyncio.Event()

    async def _serve(self, context: WebContext) -> None:
        socket = WebSocket(context)
        socket.accept()
        try:
            while message := await self.messages.get():
                await socket.send(message)
        finally:
            socket.close(1011, "é" * 100)
            self.ended.set()

    def connect(self, **options) -> connect:
        scheme = "wss" if "ssl" in options else "ws"
        return connect(f"{scheme}://127.0.0.1:{self.port}/feed", proxy=None, **options)

    @asynccontextmanager
    async def raw(self, version: int = 1, **fields: str):
        """Yield the response to a handshake, and the connection's reader and writer."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        writer.write(request(version, "GET", "/feed", b"", **fields))
        try:
            yield await response(version, reader), reader, writer
        finally:
            writer.close()


@asynccontextmanager
async def serving(timeout_s: float = 60, tls: ssl.SSLContext | None = None) -> AsyncIterator[Feed]:
    feed, failures = Feed(timeout_s), []
    asyncio.get_running_loop().set_exception_handler(lambda _, failure: failures.append(failure))
    server, free = feed.server, "127.0.0.1:0"
    feed.port = server.add_tls_port(free, lambda: tls) if tls else server.add_insecure_port(free)
    await server.start()
    try:
        yield feed
    finally:
        await server.stop(None)
    assert not failures


async def close_code(client: ClientConnection) -> int | None:
    await client.wait_closed()
    return client.close_code


async def test_messages_arrive_whole_and_before_the_reason_for_closing():
    messages = ["a", "é" * 65_536, "😀" * 150_000]
    async with serving() as feed, feed.connect() as client:
        for message in (*messages, ""):
            feed.messages.put_nowait(message)
        assert [await client.recv() for _ in messages] == messages
        assert (await close_code(client), client.close_reason) == (1011, "é" * 61)


async def test_a_websocket_works_over_tls(tmp_path: Path):
    authority = Authority(tmp_path)
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.load_cert_chain(*authority.issue("node", *LOOPBACK))
    trust = ssl.create_default_context(cafile=authority.ca)
    async with serving(tls=server) as feed:
        async with feed.connect(ssl=trust) as client:
            feed.messages.put_nowait("secret")
            assert await client.recv() == "secret"
        await feed.ended.wait()


async def test_a_client_that_closes_cancels_the_handler():
    async with serving() as feed, feed.connect() as client:
        await client.send("ignored")
        await (await client.ping())
        await client.close()
        assert client.close_code == 1000
        await feed.ended.wait()


async def test_a_quiet_websocket_gets_pings_and_outlasts_the_idle_timeout():
    async with serving(0.5) as feed, feed.raw(**HANDSHAKE) as (_, reader, _):
        assert await reader.readexactly(10) == b"\x89\x00" * 5


async def test_a_client_that_does_not_read_blocks_the_handler_and_is_disconnected():
    async with serving(0.5) as feed, feed.raw(**HANDSHAKE):
        for message in ["x" * 2**20] * 200:
            feed.messages.put_nowait(message)
        await feed.ended.wait()
        assert feed.messages.qsize() > 100


async def test_a_stopping_server_closes_websockets_without_waiting_for_its_grace_period():
    async with serving() as feed, feed.connect() as client:
        await feed.server.stop(3600)
        assert await close_code(client) == 1001


@pytest.mark.parametrize(
    ("data", "code"),
    [(b"\x81\x01a", 1002), (b"\x8a\x80mask" * 1000, 1008)],
    ids=["unmasked", "too many pongs"],
)
async def test_invalid_input_closes_the_websocket(data: bytes, code: int):
    async with serving() as feed, feed.raw(**HANDSHAKE) as (_, reader, writer):
        writer.write(data)
        frame = await reader.read()
        assert (frame[0], int.from_bytes(frame[2:4])) == (0x88, code)
        await feed.ended.wait()


@pytest.mark.parametrize(
    ("version", "fields"),
    [
        (1, {}),
        (2, {}),
        (1, HANDSHAKE | {"sec_websocket_version": "8"}),
        (1, HANDSHAKE | {"sec_websocket_protocol": "é"}),
    ],
)
async def test_a_request_that_is_no_valid_handshake_is_rejected(version: int, fields: dict):
    async with serving() as feed, feed.raw(version, **fields) as ((status, _, body), _, _):
        assert status == 400
        assert b"needs a WebSocket" in body


async def test_only_pages_of_allowed_origins_open_a_websocket():
    async with serving() as feed, feed.connect(origin=ORIGIN):
        with pytest.raises(InvalidStatus, match="403"):
            await feed.connect(origin="https://foreign.example")
