"""How a server handles clients that violate the protocol or flood it with useless frames."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

import grpc
import pytest
from hpack import Encoder

from millstream.transport import Channel, Limits, connection
from millstream.transport.frames import (
    ACK,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    PREFACE,
    PRIORITY,
    RST_STREAM,
    SETTINGS,
    WINDOW_MAX,
    WINDOW_UPDATE,
    ErrorCode,
    frame,
    reset_stream,
    settings_frame,
    window_update,
)
from millstream.transport.messages import prefix
from millstream_server.runtime.transport import server_connection
from millstream_server.runtime.transport.server import Server
from tests.fakes.raw_http2 import REQUEST, RawClient
from tests.waiting import LIMIT_S, until

MESSAGE_BYTES_MAX = 100_000


@pytest.fixture
async def port() -> AsyncIterator[int]:
    """A server with one method, ``/test.Service/Mirror``."""

    async def mirror(requests: object, context: grpc.aio.ServicerContext) -> None:
        while (request := await context.read()) is not grpc.aio.EOF:
            await context.write(request)

    server = Server(limits=Limits(message_bytes_max=MESSAGE_BYTES_MAX), streams_max=10)
    server.add_generic_rpc_handlers(
        (
            grpc.method_handlers_generic_handler(
                "test.Service", {"Mirror": grpc.stream_stream_rpc_method_handler(mirror)}
            ),
        )
    )
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    yield port
    async with Channel(f"127.0.0.1:{port}") as channel:  # other clients are still served
        call = channel.stream_stream("/test.Service/Mirror")()
        await call.write(b"1")
        assert await call.read() == b"1"
    await server.stop(None)


async def refusal(port: int, data: bytes, *, greet: bool = True) -> tuple[int, str]:
    """Send these bytes, and return the reason for which the server closes the connection."""
    async with RawClient(port) as client:
        if greet:
            client.greet()
        client.writer.write(data)
        async with asyncio.timeout(10):
            return await client.goaway()


BEGUN = frame(HEADERS, END_HEADERS, 1, REQUEST)


@pytest.mark.parametrize(
    ("data", "code", "message"),
    [
        (frame(PING, 0, 0, b"short"), ErrorCode.FRAME_SIZE_ERROR, "PING"),
        (frame(PING, 0, 1, bytes(8)), ErrorCode.PROTOCOL_ERROR, "has a stream id"),
        (frame(DATA, 0, 1, b"x"), ErrorCode.PROTOCOL_ERROR, "was never opened"),
        (frame(HEADERS, END_HEADERS, 2, REQUEST), ErrorCode.PROTOCOL_ERROR, "even"),
        (frame(HEADERS, END_HEADERS, 1, b"\xff\xff\xff\xff\xff"), ErrorCode.COMPRESSION_ERROR, ""),
        (frame(HEADERS, 0, 1, REQUEST) + frame(PING, 0, 0, bytes(8)), 1, "interrupted"),
        (frame(CONTINUATION, 0, 1, REQUEST), ErrorCode.PROTOCOL_ERROR, "follows no HEADERS"),
        (window_update(0, WINDOW_MAX), ErrorCode.FLOW_CONTROL_ERROR, "overflows"),
        (settings_frame({4: WINDOW_MAX + 1}), ErrorCode.FLOW_CONTROL_ERROR, "INITIAL_WINDOW"),
        (BEGUN + window_update(1, 9) + settings_frame({4: WINDOW_MAX}), 3, "overflows"),
        (frame(HEADERS, END_HEADERS, 1, b"\x80"), 9, "a header block cannot be decoded"),
        (frame(SETTINGS, ACK, 0, bytes(6)), ErrorCode.FRAME_SIZE_ERROR, "ACK"),
        (frame(HEADERS, 0, 1, bytes(20_000)), ErrorCode.FRAME_SIZE_ERROR, "too long"),
    ],
)
async def test_a_broken_protocol_ends_the_connection(
    port: int, data: bytes, code: int, message: str
) -> None:
    """CVE-2026-27889: a malformed frame crashed NATS before a login. See also
    ``make campaign NAME=fuzz``."""
    found = await refusal(port, data)
    assert found[0] == code
    assert message in found[1]


async def test_what_is_no_http2_is_refused(port: int) -> None:
    code, message = await refusal(port, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", greet=False)
    assert (code, message) == (ErrorCode.PROTOCOL_ERROR, "the client does not speak HTTP/2")
    assert (await refusal(port, PREFACE + BEGUN, greet=False))[
        1
    ] == "the first frame is not SETTINGS"


async def test_a_silent_client_is_closed(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server_connection, "_GREETING_S", 0.05)
    assert (await refusal(port, PREFACE, greet=False))[0] == ErrorCode.SETTINGS_TIMEOUT


@pytest.mark.parametrize(
    ("data", "what"),
    [
        (frame(PING, 0, 0, bytes(8)), "PING"),
        (settings_frame({}), "SETTINGS"),
        (frame(PRIORITY, 0, 1, bytes(5)), "PRIORITY"),
        (window_update(0, 1), "WINDOW_UPDATE"),
    ],
)
async def test_floods_are_stopped(port: int, data: bytes, what: str) -> None:
    found = await refusal(port, data * 20_000)
    assert found == (ErrorCode.ENHANCE_YOUR_CALM, f"too many frames without data: {what}")


async def test_a_flood_of_empty_data_is_stopped(port: int) -> None:
    found = await refusal(port, BEGUN + frame(DATA, 0, 1) * 20_000)
    assert found == (ErrorCode.ENHANCE_YOUR_CALM, "too many frames without data: empty data")


async def test_streams_that_are_reset_at_once_are_stopped(port: int) -> None:
    """CVE-2023-44487: each reset stream costs the server a call, and costs the client nothing."""
    data = b"".join(
        frame(HEADERS, END_HEADERS, number, REQUEST) + reset_stream(number, ErrorCode.CANCEL)
        for number in range(1, 4001, 2)
    )
    assert (await refusal(port, data))[1] == "too many frames without data: RST_STREAM"


async def test_streams_that_we_are_made_to_reset_are_stopped(port: int) -> None:
    """CVE-2025-8671: the client provokes resets with frames that violate the protocol. These frames
    alone would stay within the limit. Timing decides whether a frame or a reset uses up the
    credit."""
    data = b"".join(
        frame(HEADERS, END_HEADERS, number, REQUEST) + window_update(number, 0)
        for number in range(1, 4001, 2)
    )
    code, message = await refusal(port, data)
    assert code == ErrorCode.ENHANCE_YOUR_CALM
    assert message in (
        "too many frames without data: broken streams",
        "too many frames without data: WINDOW_UPDATE",
    )


async def test_headers_without_end_are_stopped(port: int) -> None:
    """CVE-2024-27316."""
    begin = frame(HEADERS, 0, 1, REQUEST)
    assert (await refusal(port, begin + frame(CONTINUATION, 0, 1) * 1_000))[0] == 11
    code, message = await refusal(port, begin + frame(CONTINUATION, 0, 1, bytes(10_000)) * 5)
    assert code == ErrorCode.ENHANCE_YOUR_CALM
    assert "the headers exceed" in message


async def test_headers_that_unpack_to_very_much_are_stopped(port: int) -> None:
    bomb = Encoder().encode([(b"a", b"x" * 4000)], huffman=False) + b"\xbe" * 10_000
    assert (await refusal(port, frame(HEADERS, END_HEADERS, 1, bomb)))[0] == 11


@pytest.mark.slow
async def test_a_client_that_reads_no_answers_is_closed(
    port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "_UNREAD_CONTROL_BYTES_MAX", 10_000)
    monkeypatch.setattr("millstream.transport.floods._FREE", 1e9)
    async with RawClient(port) as client:
        client.greet()
        async with asyncio.timeout(LIMIT_S):
            with contextlib.suppress(ConnectionError):
                while True:
                    client.writer.write(frame(PING, 0, 0, bytes(8)) * 10_000)
                    await client.writer.drain()


async def resets(port: int, data: bytes) -> dict[int, int]:
    """Return the streams that the server resets, with their codes. The connection stays open."""
    async with RawClient(port) as client:
        client.greet()
        client.writer.write(data + frame(PING, 0, 0, b"the last"))
        found: dict[int, int] = {}
        async with asyncio.timeout(10):
            while True:
                head = await client.reader.readexactly(9)
                payload = await client.reader.readexactly(int.from_bytes(head[:3], "big"))
                if head[3] == RST_STREAM:
                    found[int.from_bytes(head[5:], "big")] = int.from_bytes(payload, "big")
                if head[3] == PING and payload == b"the last":
                    return found


async def test_streams_beyond_the_limit_are_refused(port: int) -> None:
    data = b"".join(frame(HEADERS, END_HEADERS, number, REQUEST) for number in range(1, 26, 2))
    assert await resets(port, data) == dict.fromkeys((21, 23, 25), ErrorCode.REFUSED_STREAM)


async def test_a_broken_stream_ends_alone(port: int) -> None:
    data = (
        b"".join(frame(HEADERS, END_HEADERS, number, REQUEST) for number in (1, 3, 5, 7))
        + frame(DATA, END_STREAM, 1, prefix(1) + b"x")
        + frame(DATA, 0, 1, b"late")
        + window_update(3, WINDOW_MAX)
        + frame(WINDOW_UPDATE, 0, 5, bytes(4))
    )
    assert await resets(port, data) == {
        1: ErrorCode.STREAM_CLOSED,
        3: ErrorCode.FLOW_CONTROL_ERROR,
        5: ErrorCode.PROTOCOL_ERROR,
    }


async def test_the_rest_of_a_message_that_is_too_large_is_not_taken(port: int) -> None:
    """The stream's window is not renewed, so a client cannot fill memory with a rejected
    message."""
    data = BEGUN + frame(DATA, 0, 1, prefix(1 << 30)) + frame(DATA, 0, 1, bytes(1 << 20)) * 2
    assert (await refusal(port, data))[0] == ErrorCode.FLOW_CONTROL_ERROR


@pytest.mark.slow
async def test_a_dead_peer_is_given_up_and_one_that_answers_stays() -> None:
    """This holds even if the server was paused for so long that every peer appears dead."""
    server = Server(limits=Limits(keepalive_s=0.2, keepalive_timeout_s=2))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with Channel(f"127.0.0.1:{port}") as channel:
        await channel.channel_ready()
        (answering,) = server._connections
        # Pause right after a ping was acknowledged, so that no ping is in flight.
        heard_s = answering._received_s
        await until(lambda: answering._received_s > heard_s + 0.1)
        time.sleep(2.3)  # noqa: ASYNC251 - the loop is meant to stand still
        async with RawClient(port) as dead:
            dead.greet()
            frames = await dead.frames()
        assert PING in [kind for kind, *_ in frames]
        assert not answering.ended
    await until(lambda: not server._connections)
    await server.stop(None)


async def test_a_client_is_pinged_while_its_message_is_still_arriving(
    port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server_connection, "_PROGRESS_INTERVAL_S", 0)
    async with RawClient(port) as client:
        client.greet()
        client.writer.write(BEGUN + frame(DATA, 0, 1, prefix(1_000) + bytes(10)))
        assert await client.reader.readuntil(frame(PING, 0, 0, b"progress"))
