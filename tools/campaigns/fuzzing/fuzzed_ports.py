"""The checks of ``make campaign NAME=fuzz`` for everything that a client without credentials can
reach on the gRPC port and the admin port, and their seed inputs."""

import asyncio
import gzip
import zlib
from base64 import b64encode
from contextlib import suppress
from functools import partial
from typing import Any

import cramjam
from prometheus_client import CollectorRegistry, Info
from structlog.testing import capture_logs

from millstream.record import compression
from millstream.transport.frames import DATA, END_STREAM, ErrorCode, frame, reset_stream
from millstream.transport.messages import MessageFault, prefix
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.node.config import NodeConfig
from millstream_server.node.network.log_receivers import LogReceivers
from millstream_server.runtime.monitoring.admin_server import AdminServer
from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.rpc.callers import Caller, Callers, Context, Login
from millstream_server.runtime.rpc.encodings import ENCODINGS
from millstream_server.runtime.rpc.grpc_server import make_server
from millstream_server.runtime.rpc.health import HEALTH_SERVICE, HealthServicer
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.screening import screen
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.runtime.web.front import WebFront
from tests.security.unauthenticated_traffic import (
    CONNECT_STREAM,
    GREETING,
    GRPC,
    WATCH,
    headers,
    http1,
)
from tools.campaigns.fuzzing.wire import Wire, run

# The client pauses here, so that the server can respond.
_SEPARATOR = b"|next|"
_PAUSE_S, _VERIFICATION_S = 0.1, 0.01
# Longer than the lifetime of a connection without a login.
_LONG_S = 45.0
_ORIGIN, _LOGIN = b"https://app.example", b"Bearer valid"
_CHECK, _WHO = b"/grpc.health.v1.Health/Check", b"/millstream.v1.SecurityService/DescribeCaller"
_REQUEST = b"\x0a\x05ready"
_UNPACKED_BYTES_MAX = 1024


class _Gate:
    """Accepts one token. The check ``logins`` covers the parsers of credentials."""

    def __init__(self) -> None:
        self.has_admitted = False

    async def admit(self, caller: Caller, row: MethodRow, context: Context) -> Caller:
        if not row.needs_login:
            return caller
        await asyncio.sleep(_VERIFICATION_S)
        if dict(context.invocation_metadata()).get("authorization") != _LOGIN.decode():
            raise ServiceError(Reason.UNAUTHENTICATED, "the token is unknown")
        self.has_admitted = True
        return caller._replace(login=Login("app", "token"))


async def _describe_caller(servicer: object, request: Any, caller: Caller) -> Any:
    assert caller.login is not None
    return pb.DescribeCallerResponse()


_SECURITY_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["SecurityService"],
    MethodRow("DescribeCaller", _describe_caller, Operation.NONE, always()),
)


def _ignore(*_: object) -> None:
    """Stands for the log of rejected clients."""


def check_grpc_port(data: bytes) -> None:
    """Serve the input as a port that requires a login does, over HTTP/1.1 or HTTP/2. No handler may
    fail, and a connection that does not log in must be closed."""

    async def serve() -> None:
        callers, gate = Callers("test"), _Gate()
        table = CallTable()
        receivers = LogReceivers(NodeConfig(), CollectorRegistry(), table.refused)
        web = WebFront([_ORIGIN.decode()], _ignore, routes=receivers.routes)
        server = make_server(_ignore, web, TimeBudget(lambda: 0.0, lambda: 0.0), callers, table)
        table.add_server(server, callers)
        table.gate = gate
        health = HealthServicer()
        health.set("ready", serving=True)
        table.add(HEALTH_SERVICE, health)
        table.add(_SECURITY_SERVICE, None)
        receivers.register(table)
        server.require_login(partial(screen, table, callers))
        connection = server._new_connection()
        wire = Wire(connection)
        connection.connection_made(wire)
        for piece in data.split(_SEPARATOR):
            wire.deliver(piece)
            await asyncio.sleep(_PAUSE_S)
        await asyncio.sleep(_LONG_S)
        assert gate.has_admitted or wire.is_closing()
        wire.close()
        await asyncio.sleep(_LONG_S)
        assert b"Unexpected <class" not in wire.written, bytes(wire.written)
        assert not server._connections
        assert not server._held.bytes
        assert not table.metrics.calls_by_peer

    with capture_logs():  # of rejected exports
        run(serve())


def check_encodings(data: bytes) -> None:
    """Decompress each part with every encoding. Only MessageFault may be raised."""
    for part in data.split(_SEPARATOR):
        for decompress in ENCODINGS.values():
            with suppress(MessageFault):
                assert len(decompress(part, _UNPACKED_BYTES_MAX)) <= _UNPACKED_BYTES_MAX


def check_admin_port(data: bytes) -> None:
    """Serve the input on the admin port, whose metrics are large enough to be compressed."""

    async def serve() -> None:
        registry = CollectorRegistry()
        Info("large", "x" * 70_000, registry=registry)
        connection = AdminServer(registry, lambda: True)._new_connection()
        wire = Wire(connection)
        connection.connection_made(wire)
        wire.deliver(data)
        await asyncio.sleep(_LONG_S)
        assert wire.is_closing()
        if wire.written or b"\r\n\r\n" in data:
            assert wire.written.startswith(b"HTTP/1.1 ")

    run(serve())


def _envelope(message: bytes, flags: bytes = b"\0") -> bytes:
    return flags + prefix(len(message))[1:] + message


def _good_requests() -> list[tuple[bytes, bytes, list[tuple[bytes, bytes]], bytes]]:
    """Return the path, content type, headers and body of requests. Only the last one logs in."""
    packed, origin = gzip.compress(_REQUEST, mtime=0), (b"origin", _ORIGIN)
    text = b64encode(_envelope(_REQUEST))
    return [
        (_CHECK, b"application/json", [origin], b'{"service": "ready"}'),
        (_CHECK, b"application/proto", [(b"content-encoding", b"gzip")], packed),
        (_CHECK, b"application/grpc-web-text", [(b"grpc-timeout", b"1S")], text),
        (WATCH, CONNECT_STREAM, [(b"connect-timeout-ms", b"10")], _envelope(_REQUEST)),
        (b"/v1/lines?topic=a", b"text/plain", [], b"x"),
        (b"/v1/traces?a", b"application/x-protobuf", [], b"x"),
        (_WHO, b"application/grpc-web", [], _envelope(b"")),
        (_WHO, b"application/json", [(b"authorization", _LOGIN)], b"{}"),
    ]


def good_http1() -> bytes:
    start = b"OPTIONS / HTTP/1.1\r\nhost: a\r\norigin: %b\r\n" % _ORIGIN
    preflight = start + b"access-control-request-headers: a, b\r\n\r\n"
    chunked = (
        b"POST %b HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\nexpect: 100-continue\r\n"
        b"transfer-encoding: chunked\r\n\r\n%b2\r\n{}\r\n0\r\n\r\n" % (_CHECK, _SEPARATOR)
    )
    return _SEPARATOR.join([preflight, chunked, *(http1(*one) for one in _good_requests())])


def good_http2() -> bytes:
    packed = _envelope(gzip.compress(_REQUEST, mtime=0), b"\1")
    requests = [
        (_CHECK, GRPC, [(b"grpc-encoding", b"gzip"), (b"grpc-timeout", b"1S")], packed),
        (_WHO, GRPC, [(b"authorization", b"Bearer wrong")], _envelope(b"abc")),
        *_good_requests(),
    ]
    # The first streams use up the limit, until one of them is reset.
    parts = [GREETING, *(headers(one, WATCH) for one in range(1, 19, 2)), headers(19, _WHO)]
    parts += [reset_stream(1, ErrorCode.CANCEL), _SEPARATOR]
    for stream_id, (*head, body) in zip(range(21, 99, 2), requests, strict=False):
        parts += [headers(stream_id, *head), frame(DATA, END_STREAM, stream_id, body), _SEPARATOR]
    return b"".join(parts)


def good_encodings() -> bytes:
    text = _REQUEST * 20
    codecs = (compression.GZIP, compression.ZSTD, compression.SNAPPY, compression.LZ4)
    parts = [compression.compress(codec, text) for codec in codecs]
    return _SEPARATOR.join([*parts, zlib.compress(text), bytes(cramjam.snappy.compress(text))])
