"""The kinds of request that a node rejects, on each of its ports.

Each kind has about a megabyte, so that a node that keeps its requests is easy to recognize.
"""

import asyncio
import gzip
import json
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import cramjam
import grpc
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp

from millstream import Admin, NewTopic
from millstream.record import build_batch, encode_records
from millstream.record.wire import RawProduceRequest
from millstream.transport import Channel
from millstream.transport.frames import (
    ACK,
    DATA,
    END_STREAM,
    FIRST_FRAME_MAX,
    HEADERS,
    PING,
    WINDOW_UPDATE,
    frame,
    header_frames,
)
from millstream.transport.header_fields import FieldDecoder, encode_fields
from millstream.transport.messages import prefix
from millstream.transport.tracebacks import without_tracebacks
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.errors_pb2 import ErrorReason
from millstream_server.logs.ingestion.otlp.layout import EXPORT_BYTES_MAX
from millstream_server.logs.ingestion.otlp.signals import LOGS, TRACES
from tests.fakes.kafka_batches import Sent, kafka_batch
from tests.fakes.raw_http2 import RawClient
from tests.kafka.raw_requests import encode_partition, encode_request

#: The settings of the node. A client may do everything, unless it logs in.
SETTINGS = {
    "auto.create.topics.enable": False,
    "otlp.logs.topic": "{service.name}",
    "authentication.mode": "optional",
    "authorization.mode": "enforce",
    "super.users": "User:ANONYMOUS",
}
REQUEST_BYTES = 1_000_000
_PUBLISH = "/millstream.v1.BrokerService/Publish"
_PRODUCE = "/millstream.v1.BrokerService/Produce"
_PROTOBUF, _JSON, _GRPC = "application/x-protobuf", "application/json", "application/grpc"
_CLOSED = "closed"
# The error code of the last partition in a Produce response of version 7.
_PRODUCE_ERROR = slice(-30, -28)
# The topics: one takes only small records, one has the defaults, and one does not exist.
_SMALL, _USUAL, _MISSING = "small", "usual", "missing"


@dataclass(frozen=True)
class Kind:
    """``send`` sends one request on a new connection, and returns how the node has responded."""

    expected: str
    send: Callable[[], Awaitable[str]]


def export(topic: str, *lines: str, as_json: bool = False) -> bytes:
    """Encode an OTLP export."""
    resource = {"attributes": [{"key": "service.name", "value": {"string_value": topic}}]}
    records = [{"body": {"string_value": line}} for line in lines]
    logs = [{"resource": resource, "scope_logs": [{"log_records": records}]}]
    if as_json:
        return json.dumps({"resourceLogs": logs}).encode()
    return otlp.ExportLogsServiceRequest(resource_logs=logs).SerializeToString()


@asynccontextmanager
async def _connection(
    port: int,
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """The block is left without an exception if the node closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        yield reader, writer
    except (ConnectionError, asyncio.IncompleteReadError) as error:
        without_tracebacks(error)
    finally:
        writer.transport.abort()


async def _write(writer: asyncio.StreamWriter, data: bytes, *, truncated: bool) -> None:
    view = memoryview(data)[: -1 if truncated else None]
    for at in range(0, len(view), REQUEST_BYTES):  # asyncio copies what it cannot send at once
        await writer.drain()
        writer.write(view[at : at + REQUEST_BYTES])
    if truncated:
        writer.write_eof()


async def http1(
    port: int,
    path: str,
    content_type: str,
    body: bytes,
    encoding: str = "identity",
    truncated: bool = False,
    token: str = "",
) -> str:
    """Send a POST request, and return the status of the response."""
    head = (
        f"POST {path} HTTP/1.1\r\nhost: node\r\ncontent-type: {content_type}\r\n"
        f"content-encoding: {encoding}\r\ncontent-length: {len(body)}\r\n"
    )
    if token:
        head += f"authorization: Bearer {token}\r\n"
    async with _connection(port) as (reader, writer):
        writer.write(f"{head}\r\n".encode())
        await _write(writer, body, truncated=truncated)
        return (await reader.readuntil(b"\r\n")).split()[1].decode()
    return _CLOSED


async def http2(
    port: int,
    path: str,
    content_type: str,
    body: bytes,
    encoding: str = "identity",
    truncated: bool = False,
    token: str = "",
) -> str:
    """Send a body that fits into one flow-control window. Return gRPC's status if the first headers
    have one, and otherwise the HTTP status."""
    fields = {":method": "POST", ":scheme": "http", ":path": path, "content-type": content_type}
    fields["grpc-encoding" if content_type == _GRPC else "content-encoding"] = encoding
    if token:
        fields["authorization"] = f"Bearer {token}"
    block = encode_fields((name.encode(), value.encode()) for name, value in fields.items())
    async with RawClient(port) as client:
        client.greet()
        await client.next_frame(WINDOW_UPDATE)
        client.writer.write(header_frames(1, block, FIRST_FRAME_MAX, end_stream=False))
        if truncated:
            client.writer.write(frame(DATA, 0, 1, body[:-1]) + frame(PING, 0, 0, bytes(8)))
            await client.next_frame(PING)
            return _CLOSED
        client.writer.write(frame(DATA, END_STREAM, 1, body))
        while (received := await client.next_frame())[0] != HEADERS:
            if received[0] == PING:
                client.writer.write(frame(PING, ACK, 0, received[-1]))
    found = dict(FieldDecoder().decode(received[-1]))
    names = {b"%d" % code.value[0]: code.name for code in grpc.StatusCode}
    return names.get(found.get(b"grpc-status", b"")) or found[b":status"].decode()


async def grpc_call(
    port: int, method: str, message: bytes, encoding: str = "identity", *more: Any
) -> str:
    """Send a gRPC message, which already has its ``encoding``. See ``http2`` for the rest."""
    head = bytes([encoding != "identity"]) + prefix(len(message))[1:]
    return await http2(port, method, _GRPC, head + message, encoding, *more)


async def _produce(port: int, topic_id: bytes, batch: bytes, acks: int = pb.ACKS_ALL) -> str:
    request = RawProduceRequest(acks=acks)
    request.partitions.add(topic_id=topic_id, batches=[batch])
    async with Channel(f"127.0.0.1:{port}") as channel:
        call = channel.stream_stream(_PRODUCE, None, pb.ProduceResponse.FromString)()
        await call.write(request.SerializeToString())
        error = (await call.read()).results[0].error
    return ErrorReason.Name(error).removeprefix("ERROR_REASON_")


def _kafka_produce(topic: str, batch: bytes) -> bytes:
    body = struct.pack(">hhi", -1, -1, 30_000) + encode_partition(topic, 0)
    return encode_request(0, 7, body + struct.pack(">i", len(batch)) + batch)


async def _kafka(port: int, *requests: bytes, truncated: bool = False) -> str:
    """Send requests, each after the previous response. Return the error code in the last response,
    which must be one of Produce."""
    async with _connection(port) as (reader, writer):
        for request in requests:
            await _write(writer, request, truncated=truncated and request is requests[-1])
            response = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
        return f"error {int.from_bytes(response[_PRODUCE_ERROR])}"
    return _CLOSED


def _kafka_login(token: str) -> tuple[bytes, bytes]:
    message = f"n,,\x01auth=Bearer {token}\x01\x01".encode()
    handshake = encode_request(17, 1, b"\x00\x0bOAUTHBEARER")
    return handshake, encode_request(36, 0, struct.pack(">i", len(message)) + message)


def _publish(topic: str) -> bytes:
    """Encode a request with records for several partitions."""
    value = bytes(REQUEST_BYTES // 10)
    records = [pb.PublishRecord(key=b"%d" % number, value=value) for number in range(10)]
    return pb.PublishRequest(topic=topic, records=records).SerializeToString()


def _prepare(port: int) -> tuple[bytes, bytes, str]:
    """Return the ids of two new topics, and the token of a user without permissions."""
    configs = {_SMALL: {"max.message.bytes": "1024"}, _USUAL: {}}
    with Admin(bootstrap_servers=f"127.0.0.1:{port}") as admin:
        admin.create_topics([NewTopic(name, 2, configs=configs[name]) for name in configs])
        admin.wait_for_topics(list(configs))
        small, usual = (admin.describe_topics([name])[0].topic_id for name in configs)
        return small, usual, admin.create_token("guest").secret


def prepare_kinds(port: int, kafka_port: int, admin_port: int) -> dict[str, Kind]:
    """Create the topics on a node that has ``SETTINGS``, and return the kinds by name."""
    small_id, usual_id, token = _prepare(port)
    line, junk = "x" * REQUEST_BYTES, b"\xff" * REQUEST_BYTES
    lost, lost_json = export(_MISSING, line), export(_MISSING, line, as_json=True)
    bomb = bytes(cramjam.zstd.compress(bytes(EXPORT_BYTES_MAX + 1), 1))
    kinds: dict[str, Kind] = {}

    def add(name: str, expected: str, send: Callable[..., Awaitable[str]], *arguments) -> None:
        kinds[name] = Kind(expected, partial(send, *arguments))

    for name, status, code, *request in (
        ("missing topic", "404", "NOT_FOUND", lost),
        ("missing topic, gzip", "404", "NOT_FOUND", gzip.compress(lost), "gzip"),
        ("denied", "403", "PERMISSION_DENIED", lost, "identity", False, token),
        ("wrong token", "401", "UNAUTHENTICATED", lost, "identity", False, "wrong"),
        ("partial success", "200", "200", lost + export(_SMALL, "kept", line[:40_000])),
        ("malformed", "400", "INVALID_ARGUMENT", junk),
        ("invalid gzip", "400", "INTERNAL", junk, "gzip"),
        ("above 64 MiB", "413", "RESOURCE_EXHAUSTED", bomb, "zstd"),
        ("unknown encoding", "415", "UNIMPLEMENTED", junk, "br"),
        ("disconnect", _CLOSED, _CLOSED, lost, "identity", True),
    ):
        add(f"OTLP/gRPC: {name}", code, grpc_call, port, LOGS.grpc_path, *request)
        add(f"OTLP/HTTP1: {name}", status, http1, port, LOGS.http_path, _PROTOBUF, *request)
        add(f"OTLP/HTTP2: {name}", status, http2, port, LOGS.http_path, _PROTOBUF, *request)
    add("OTLP/gRPC: traces", "UNIMPLEMENTED", grpc_call, port, TRACES.grpc_path, junk)
    add("OTLP/HTTP1: traces", "404", http1, port, "/v1/traces", _PROTOBUF, junk)
    add("OTLP/JSON: missing topic", "404", http1, port, LOGS.http_path, _JSON, lost_json)
    add("OTLP/JSON: malformed", "400", http1, port, LOGS.http_path, _JSON, lost_json[:-1])

    for name, status, code, path, *request in (
        ("missing topic", "404", "NOT_FOUND", _PUBLISH, _publish(_MISSING)),
        ("large record", "400", "INVALID_ARGUMENT", _PUBLISH, _publish(_SMALL)),
        ("malformed", "400", "INVALID_ARGUMENT", _PUBLISH, junk),
        (
            "denied",
            "403",
            "PERMISSION_DENIED",
            _PUBLISH,
            _publish(_USUAL),
            "identity",
            False,
            token,
        ),
        ("unknown method", "501", "UNIMPLEMENTED", f"{_PUBLISH}All", junk),
    ):
        add(f"gRPC: {name}", code, grpc_call, port, path, *request)
        add(f"Connect: {name}", status, http1, port, path, "application/proto", *request)
    add("gRPC: large message", "RESOURCE_EXHAUSTED", http2, port, _PUBLISH, _GRPC, junk)
    add("gRPC: malformed stream", "INVALID_ARGUMENT", grpc_call, port, _PRODUCE, junk)
    add("Connect: malformed JSON", "400", http1, port, _PUBLISH, _JSON, lost_json[:-1])
    add("Connect: content type", "415", http1, port, _PUBLISH, "text/plain", junk)
    add("gRPC-Web: malformed", "200", http1, port, _PUBLISH, "application/grpc-web", junk)

    payload = encode_records([junk])
    batch = build_batch(payload, record_count=1, base_timestamp_ms=1, max_timestamp_ms=1)
    add("Produce: missing topic", "UNKNOWN_TOPIC", _produce, port, b"?" * 16, batch)
    add("Produce: invalid request", "INVALID_REQUEST", _produce, port, usual_id, batch, 99)
    add("Produce: large batch", "RECORD_TOO_LARGE", _produce, port, small_id, batch)
    add("Produce: corrupt batch", "CORRUPT_BATCH", _produce, port, usual_id, junk)

    batch = kafka_batch([Sent(junk)])
    valid, first = _kafka_produce(_USUAL, batch), _kafka_produce(_USUAL, kafka_batch([Sent(b"")]))
    for name, expected, *requests in (
        ("missing topic", "error 3", _kafka_produce(_MISSING, batch)),
        ("large batch", "error 10", _kafka_produce(_SMALL, batch)),
        ("corrupt batch", "error 2", valid[:-1] + b"?"),
        ("malformed", _CLOSED, first, encode_request(0, 7, junk)),
        ("unknown request", _CLOSED, first, encode_request(999, 0, junk)),
        ("wrong token", _CLOSED, *_kafka_login("wrong"), valid),
        ("denied", "error 29", *_kafka_login(token), valid),
    ):
        add(f"Kafka: {name}", expected, _kafka, kafka_port, *requests)
    add("Kafka: disconnect", _CLOSED, partial(_kafka, truncated=True), kafka_port, first, valid)
    add("Kafka: wrong port", _CLOSED, http1, kafka_port, LOGS.http_path, _PROTOBUF, lost)

    # With a larger body, the reset of the connection could overtake the response.
    add("admin: wrong port", "405", http1, admin_port, LOGS.http_path, _PROTOBUF, lost[:20_000])
    add("admin: large head", "431", http1, admin_port, f"/{line}", _PROTOBUF, b"")
    return kinds
