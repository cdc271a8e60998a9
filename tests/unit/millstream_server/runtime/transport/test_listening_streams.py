"""The protocol's rules also hold for a stream whose messages go directly to a listener."""

import asyncio
from collections.abc import AsyncIterator

import grpc
import pytest

from millstream.transport import Limits
from millstream.transport.frames import (
    ACK,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PING,
    RST_STREAM,
    ErrorCode,
    frame,
    read_goaway,
    reset_stream,
    window_update,
)
from millstream.transport.messages import prefix
from millstream_server.runtime.transport.server import Server
from tests.fakes.raw_http2 import REQUEST, RawClient
from tests.waiting import until


def message(stream_id: int, content: bytes) -> bytes:
    return frame(DATA, 0, stream_id, prefix(len(content)) + content)


class Mirror:
    """A server that returns each message, and a client whose stream 1 has a listener there."""

    def __init__(self) -> None:
        self.handled: list[bytes] = []
        self.server = Server(Limits())
        method = {"Mirror": grpc.stream_stream_rpc_method_handler(self._serve)}
        self.server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler("test.Service", method),)
        )
        self.client = RawClient(self.server.add_insecure_port("127.0.0.1:0"))

    async def _serve(self, _: object, call: grpc.aio.ServicerContext) -> None:
        def handle(content: bytes) -> None:
            self.handled.append(content)
            call.write_now(content)

        await call.read_each(handle)

    async def echo(self, content: bytes) -> None:
        self.client.writer.write(message(1, content))
        assert await self.client.next_frame(DATA) == (DATA, 0, 1, prefix(len(content)) + content)

    async def begin_header_block(self) -> None:
        """Send the first part of the headers of stream 3, and wait until it has been read."""
        self.client.writer.write(frame(HEADERS, 0, 3, REQUEST[:10]))
        connections = self.server._connections
        await until(lambda: any(getattr(connection, "_block", None) for connection in connections))


@pytest.fixture
async def mirror() -> AsyncIterator[Mirror]:
    mirror = Mirror()
    await mirror.server.start()
    async with mirror.client as client:
        client.greet()
        client.begin(1)
        await mirror.echo(b"first")
        yield mirror
    await mirror.server.stop(None)


async def test_a_message_in_the_middle_of_a_header_block_ends_the_connection(
    mirror: Mirror,
) -> None:
    await mirror.begin_header_block()
    mirror.client.writer.write(message(1, b"interrupting"))
    _, code, reason = read_goaway((await mirror.client.next_frame(GOAWAY))[3])
    assert (code, reason) == (ErrorCode.PROTOCOL_ERROR, "a header block is interrupted")
    assert mirror.handled == [b"first"]


async def test_a_stream_is_served_again_after_a_header_block(mirror: Mirror) -> None:
    await mirror.begin_header_block()
    mirror.client.writer.write(frame(CONTINUATION, END_HEADERS, 3, REQUEST[10:]))
    await mirror.echo(b"second")
    await mirror.echo(b"third")


async def test_a_stopping_server_ignores_the_frames_of_a_stream_that_it_has_refused(
    mirror: Mirror,
) -> None:
    client = mirror.client
    stopping = asyncio.create_task(mirror.server.stop(60))
    await client.next_frame(GOAWAY)
    client.writer.write(frame(PING, ACK, 0, (await client.next_frame(PING))[3]))
    assert read_goaway((await client.next_frame(GOAWAY))[3])[:2] == (1, ErrorCode.NO_ERROR)
    client.begin(3)
    client.writer.write(
        message(3, b"refused") + window_update(3, 1) + reset_stream(3, ErrorCode.CANCEL)
    )
    _, _, stream_id, code = await client.next_frame(RST_STREAM)
    assert (stream_id, int.from_bytes(code, "big")) == (3, ErrorCode.REFUSED_STREAM)
    await mirror.echo(b"still served")
    client.writer.write(frame(DATA, END_STREAM, 1, b""))
    goaways = [
        read_goaway(received[3])[:2] for received in await client.frames() if received[0] == GOAWAY
    ]
    assert set(goaways) <= {(1, ErrorCode.NO_ERROR)}
    assert mirror.handled == [b"first", b"still served"]
    await stopping
