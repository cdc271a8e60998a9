"""Requests over real connections: rejections, limits, slow readers, and how calls finish."""

import asyncio
import json
import random
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest

from millstream.transport import Channel, Limits
from millstream.transport.frames import (
    DATA,
    END_STREAM,
    FIRST_FRAME_MAX,
    HEAD_BYTES,
    HEADERS,
    PREFACE,
    frame,
    header_frames,
    settings_frame,
    window_update,
)
from millstream.transport.header_fields import FieldDecoder, encode_fields
from millstream.transport.messages import prefix
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.v1 import controller_service_pb2
from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.rpc.callers import Caller, Callers
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.transport.server import Server
from millstream_server.runtime.web.front import WebFront
from tests.fakes.certificate_authority import LOOPBACK, Authority
from tests.fakes.raw_http2 import RawClient
from tests.waiting import until

ORIGIN = "https://app.example"
BODY_BYTES_MAX = 10_000
SERVICE = "millstream.v1.BrokerService"
STREAM = {"path": f"/{SERVICE}/Subscribe", "body": prefix(0), "kind": "application/connect+proto"}
both_versions = pytest.mark.parametrize("version", [1, 2])


class Broker(Callers):
    """``Publish`` responds while ``willing`` is set, and ``Subscribe`` sends records forever."""

    def __init__(self) -> None:
        super().__init__()
        self.contexts: dict[object, grpc.aio.ServicerContext] = {}
        self.server: Server
        self.port = 0
        self.willing = asyncio.Event()
        self.willing.set()
        self.calls: list[grpc.aio.ServicerContext] = []
        self.sent = 0

    def identify(self, context: grpc.aio.ServicerContext) -> Caller:
        self.contexts[asyncio.current_task()] = context
        return super().identify(context)

    async def publish(self, request: Any, caller: Caller) -> bytes:
        self.calls.append(self.contexts[asyncio.current_task()])
        await self.willing.wait()
        return b""

    async def subscribe(self, request: Any, caller: Caller) -> AsyncIterator[bytes]:
        self.calls.append(self.contexts[asyncio.current_task()])
        await self.willing.wait()
        while True:
            yield bytes(256 * 1024)
            self.sent += 1


@asynccontextmanager
async def serving(
    timeout_s: float = 60, tls: ssl.SSLContext | None = None
) -> AsyncIterator[Broker]:
    broker, front = Broker(), WebFront([ORIGIN], lambda *_: None, timeout_s)
    failures: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, failure: failures.append(failure))
    server = broker.server = Server(
        Limits(BODY_BYTES_MAX),
        held_bytes_max=2 * BODY_BYTES_MAX,
        web=front,
    )
    service = ServiceRows(
        pb.DESCRIPTOR.services_by_name["BrokerService"],
        MethodRow("Publish", Broker.publish, Operation.WRITE, always()),
        MethodRow("Subscribe", Broker.subscribe, Operation.READ, always()),
    )
    CallTable(server, callers=broker).add(service, broker)
    free = "127.0.0.1:0"
    broker.port = server.add_tls_port(free, lambda: tls) if tls else server.add_insecure_port(free)
    await server.start()
    try:
        yield broker
    finally:
        await server.stop(None)
    assert not failures


@pytest.fixture
async def broker() -> AsyncIterator[Broker]:
    async with serving() as made:
        yield made


def request(
    version: int,
    method: str = "POST",
    path: str = f"/{SERVICE}/Publish",
    body: bytes = b"{}",
    kind: str = "application/json",
    **more: str,
) -> bytes:
    """Return all bytes that a client sends on a new connection."""
    fields = {"content-type": kind, "content-length": str(len(body))}
    fields |= {name.replace("_", "-"): value for name, value in more.items()}
    if version == 1:
        lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        return f"{method} {path} HTTP/1.1\r\nhost: node\r\n{lines}\r\n".encode() + body
    fields = {":method": method, ":scheme": "http", ":path": path, **fields}
    block = encode_fields((name.encode(), value.encode()) for name, value in fields.items())
    head = header_frames(1, block, FIRST_FRAME_MAX, end_stream=False)
    return PREFACE + settings_frame({}) + head + frame(DATA, END_STREAM, 1, body)


async def response(
    version: int, reader: asyncio.StreamReader
) -> tuple[int, dict[bytes, bytes], bytes]:
    """Status, fields and body."""
    if version == 1:
        first, *lines = (await reader.readuntil(b"\r\n\r\n")).lower().strip().splitlines()
        fields = dict(line.split(b": ", 1) for line in lines)
        size = int(fields.get(b"content-length", 0))
        return int(first.split()[1]), fields, await reader.readexactly(size)
    body = b""
    while True:
        head = await reader.readexactly(HEAD_BYTES)
        payload = await reader.readexactly(int.from_bytes(head[:3]))
        if head[3] == HEADERS:
            fields = dict(FieldDecoder().decode(payload))
        elif head[3] == DATA:
            body += payload
            if head[4] & END_STREAM:
                return int(fields[b":status"]), fields, body


async def ask(broker: Broker, version: int, **parts: Any) -> tuple[int, dict[bytes, bytes], bytes]:
    async with RawClient(broker.port) as client:
        client.writer.write(request(version, **parts))
        return await response(version, client.reader)


async def test_grpc_may_name_any_origin_but_not_over_http1(broker: Broker) -> None:
    """gRPC-Web proxies forward the origin. Without TLS, browsers use only HTTP/1.1."""
    status, _, _ = await ask(broker, 1, origin="http://node", kind="application/grpc")
    assert (status, broker.calls) == (403, [])
    async with Channel(f"127.0.0.1:{broker.port}") as channel:
        await channel.unary_unary(f"/{SERVICE}/Publish")(b"", metadata=[("origin", "http://node")])
    assert len(broker.calls) == 1


@both_versions
async def test_what_is_refused_reaches_no_handler(broker: Broker, version: int) -> None:
    internal = next(iter(controller_service_pb2.DESCRIPTOR.services_by_name.values()))
    for parts, status, sentence in (
        ({"origin": "null"}, 403, "cors.allowed.origins"),
        ({"origin": ""}, 403, "cors.allowed.origins"),
        ({"origin": f"{ORIGIN}.test", "method": "OPTIONS"}, 403, "cors.allowed.origins"),
        ({"origin": "http://node"}, 403, "cors.allowed.origins"),
        ({"kind": "text/plain"}, 415, "content-type must be"),
        ({"path": f"/{SERVICE}/Subscribe"}, 415, "for a stream"),
        ({"path": f"/{SERVICE}/Subscribe"}, 415, "Subscribe streams its responses"),
        ({"method": "GET"}, 405, "POST"),
        ({"path": f"/{SERVICE}/Produce"}, 501, "Produce takes a stream of requests"),
        ({"path": f"/{SERVICE}/Missing"}, 501, "no public method"),
        ({"path": f"/{internal.full_name}/{internal.methods[0].name}"}, 501, "no public method"),
        ({"body": b"{"}, 400, "not a PublishRequest in JSON"),
        ({"body": bytes(BODY_BYTES_MAX + 1)}, 429, "larger than max"),
        ({f"x{number}": "1" for number in range(500)}, 431, "the request headers exceed"),
    ):
        found, fields, body = await ask(broker, version, **parts)
        assert found == status, parts
        assert sentence in json.loads(body)["message"]
        assert b"access-control-allow-origin" not in fields
    assert not broker.calls


@both_versions
async def test_a_listed_origin_may_read_every_response(broker: Broker, version: int) -> None:
    for parts, status in (
        ({"method": "OPTIONS", "body": b""}, 204),
        ({"kind": "application/proto", "body": b""}, 200),
        ({"method": "HEAD"}, 405),
    ):
        found, fields, _ = await ask(broker, version, origin=ORIGIN, **parts)
        assert (found, fields[b"access-control-allow-origin"]) == (status, ORIGIN.encode())


@both_versions
async def test_a_request_may_arrive_byte_by_byte(broker: Broker, version: int) -> None:
    async with RawClient(broker.port) as client:
        for byte in request(version):
            client.writer.write(bytes([byte]))
            await turns(5)
        assert (await response(version, client.reader))[::2] == (200, b"{}")


async def turns(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


@both_versions
async def test_a_time_out_ends_the_call(broker: Broker, version: int) -> None:
    broker.willing.clear()
    status, _, body = await ask(broker, version, connect_timeout_ms="20")
    assert (status, json.loads(body)["code"]) == (504, "deadline_exceeded")


@both_versions
async def test_a_slow_reader_holds_its_handler_back_and_ends_it_by_leaving(
    broker: Broker, version: int
) -> None:
    async with RawClient(broker.port) as client:
        client.writer.write(request(version, **STREAM))
        await until(lambda: bool(broker.calls))
        await turns(1_000)
        assert broker.sent < 100  # only as much as the kernel's buffers hold
        if version == 2:
            client.writer.write(window_update(0, 2**30) + window_update(1, 2**30))
        before = broker.sent
        while broker.sent < before + 3:
            await client.reader.read(2**20)
    await until(broker.calls[0].cancelled)


@both_versions
async def test_a_stop_lets_a_call_finish(broker: Broker, version: int) -> None:
    broker.willing.clear()
    async with RawClient(broker.port), RawClient(broker.port) as idle:
        idle.writer.write(request(1, "OPTIONS"))
        await response(1, idle.reader)
        asking = asyncio.create_task(ask(broker, version))
        await until(lambda: bool(broker.calls))
        stopping = asyncio.create_task(broker.server.stop(3_600))
        assert await idle.reader.read() == b""
        broker.willing.set()
        assert (await asking)[0] == 200
        await stopping


@both_versions
async def test_a_quiet_stream_has_its_head_and_ends_at_a_stop(broker: Broker, version: int) -> None:
    broker.willing.clear()
    async with RawClient(broker.port) as client:
        client.writer.write(request(version, **STREAM))
        await client.reader.readuntil(b"application/connect+proto")
        await until(lambda: bool(broker.calls))
        await broker.server.stop(0.01)
        assert broker.calls[0].cancelled()


@both_versions
async def test_a_body_that_does_not_end_is_given_up(version: int) -> None:
    async with serving(timeout_s=0.05) as broker, RawClient(broker.port) as client:
        client.writer.write(request(version)[:-1])
        assert (await response(version, client.reader))[0] == 504


@pytest.mark.parametrize("said", [request(1)[:30], request(1)], ids=["half a head", "a call"])
async def test_an_idle_connection_is_closed(said: bytes) -> None:
    async with serving(timeout_s=0.05) as broker, RawClient(broker.port) as client:
        client.writer.write(said)
        await client.reader.read()


@both_versions
async def test_over_tls_handlers_know_the_caller(version: int, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    node = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca)
    node.load_cert_chain(*authority.issue("node", *LOOPBACK))
    node.verify_mode = ssl.CERT_REQUIRED
    client = ssl.create_default_context(cafile=authority.ca)
    client.load_cert_chain(*authority.issue("ada"))
    for context in (node, client):
        context.set_alpn_protocols(["h2" if version == 2 else "http/1.1"])
    async with serving(tls=node) as broker:
        reader, writer = await asyncio.open_connection("127.0.0.1", broker.port, ssl=client)
        writer.write(request(version, body=b"{}".center(9_000)))
        assert (await response(version, reader))[0] == 200
        writer.transport.abort()
        assert broker.calls[0].peer_identities() == [b"ada.example"]


async def test_http1_serves_one_request_after_another(broker: Broker) -> None:
    head = request(1, body=b"", expect="100-continue")
    async with RawClient(broker.port) as client:
        for _ in range(10):  # more bytes in total than may be buffered at a time
            client.writer.write(head.replace(b"content-length: 0", b"transfer-encoding: chunked"))
            assert (await response(1, client.reader))[0] == 100
            client.writer.write(b"a\r\n          \r\n" * 300 + b"2\r\n{}\r\n0\r\n\r\n")
            assert (await response(1, client.reader))[0] == 200


async def test_http1_bodies_count_against_the_memory_of_the_process(broker: Broker) -> None:
    async with AsyncExitStack() as clients:
        for _ in range(3):
            client = await clients.enter_async_context(RawClient(broker.port))
            client.writer.write(request(1, body=bytes(7_000))[:-1])
        while (await ask(broker, 1))[0] != 503:
            pass
    while (await ask(broker, 1))[0] != 200:
        pass


async def test_http1_closes_where_the_next_request_is_in_doubt(broker: Broker) -> None:
    for said, status in (
        (request(1) * 2, 200),
        (request(1, connection="close"), 200),
        (request(1, transfer_encoding="chunked"), 400),
        (request(1, content_length="two"), 400),
        (b"POST /" + b"a" * 20_000, 431),
    ):
        async with RawClient(broker.port) as client:
            client.writer.write(said)
            found, fields, _ = await response(1, client.reader)
            assert (found, fields[b"connection"]) == (status, b"close")
            assert await client.reader.read() == b""


@pytest.mark.slow
@both_versions
async def test_damaged_requests_break_nothing(broker: Broker, version: int) -> None:
    chance = random.Random(version)
    for _ in range(150):
        said = bytearray(request(version, chance.choice(["POST", "OPTIONS"]), origin=ORIGIN))
        at = chance.randrange(len(said))
        said[at : at + chance.randrange(3)] = chance.randbytes(chance.randrange(3))
        async with RawClient(broker.port) as client:
            client.writer.write(said)
            await turns(chance.randrange(20))
    assert (await ask(broker, version))[0] == 200


@pytest.mark.parametrize("kind", ["application/connect+proto", "application/grpc-web"])
async def test_a_stream_asks_nginx_not_to_buffer_it(broker: Broker, kind: str) -> None:
    broker.willing.clear()
    _, fields, _ = await ask(broker, 1, **STREAM | {"kind": kind})
    assert fields[b"x-accel-buffering"] == b"no"


async def test_some_bodies_are_served_when_too_many_arrive_at_once(broker: Broker) -> None:
    data = request(1, body=b"{}".ljust(9_000))
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(RawClient(broker.port)) for _ in range(3)]
        for client in clients:
            client.writer.write(data[:-1])
        await until(lambda: broker.server._held.too_many)
        for client in clients:
            client.writer.write(data[-1:])
        statuses = [(await response(1, client.reader))[0] for client in clients]
    assert sorted(statuses) == [200, 200, 503]


async def test_a_call_may_take_longer_than_the_idle_timeout() -> None:
    async with serving(timeout_s=0.05) as broker, RawClient(broker.port) as client:
        broker.willing.clear()
        client.writer.write(request(1))
        await until(lambda: bool(broker.calls))
        await asyncio.sleep(0.15)
        broker.willing.set()
        assert (await response(1, client.reader))[0] == 200
        assert await client.reader.read() == b""


async def test_http1_serves_and_cancels_a_call_after_a_time_out(broker: Broker) -> None:
    broker.willing.clear()
    async with RawClient(broker.port) as client:
        client.writer.write(request(1, connect_timeout_ms="20"))
        assert (await response(1, client.reader))[0] in (503, 504)  # 503 if it waited to begin
        broker.calls.clear()
        client.writer.write(request(1))
        await until(lambda: bool(broker.calls))
    await until(broker.calls[0].cancelled)
