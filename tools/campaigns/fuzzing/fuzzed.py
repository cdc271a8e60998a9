"""The targets of ``make campaign NAME=fuzz``, and the properties that must hold for any input.

A check fails if a parser raises an undocumented exception, if more bytes are buffered than were
sent, or if a call outlives its connection. Connections run in virtual time.
"""

import asyncio
import itertools
import zlib
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import grpc

from millstream.record import (
    CorruptBatchError,
    CorruptRecordsError,
    DecompressionError,
    UnsupportedCodecError,
    decode_records,
    decompress,
    iterate_frames,
    parse_header,
)
from millstream.transport.client_call import ClientCall
from millstream.transport.client_connection import ClientConnection
from millstream.transport.connection import Connection, Limits
from millstream.transport.frames import FIRST_WINDOW, ConnectionFault
from millstream.transport.header_fields import (
    FieldDecoder,
    encode_fields,
    metadata_of,
    read_status,
    read_timeout,
)
from millstream.transport.windows import HeldBytes
from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.runtime.transport.server_call import Priority
from millstream_server.runtime.transport.server_connection import ServerConnection
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.search.language.parser import QueryError, parse_query
from millstream_server.search.scan.prefilter.literals import Prefilter
from tests.log_formats import check_line
from tools.campaigns.fuzzing import (
    fuzzed_jwt,
    fuzzed_kafka,
    fuzzed_logins,
    fuzzed_logql,
    fuzzed_logs,
    fuzzed_masking,
    fuzzed_ports,
    fuzzed_sealing,
)
from tools.campaigns.fuzzing.wire import Wire, run

# The limits are small, so that inputs of a few kilobytes reach them.
_LIMITS = Limits(message_bytes_max=6_000, stream_window=2_000, connection_bytes=8_000)
_HELD_BYTES_MAX = 10_000
# The last request has to wait for a larger flow-control window.
_REQUESTS = (b"1", b"2", bytes(2 * FIRST_WINDOW))
_STREAMS_MAX = 5
_PIECE_BYTES_MIN, _PIECE_BYTES_MAX = 50, 2_000
_PAUSE_S = 0.01
# Longer than any timeout of the transport.
_LONG_S = 1_000.0


# Connections


async def _talk(connection: Connection, held: HeldBytes, data: bytes) -> None:
    wire = Wire(connection)
    connection.connection_made(wire)
    # The size of the pieces is arbitrary, but deterministic for each input.
    size = _PIECE_BYTES_MIN + zlib.crc32(data) % _PIECE_BYTES_MAX
    for begin in range(0, len(data), size):
        wire.deliver(data[begin : begin + size])
        assert held.bytes <= begin + size, "more bytes are buffered than were sent"
        await asyncio.sleep(_PAUSE_S)
    await asyncio.sleep(_LONG_S)
    wire.close()
    await asyncio.sleep(_LONG_S)
    assert not connection.streams
    assert not held.bytes
    assert not held.growing


def check_server(data: bytes) -> None:
    """``ServerConnection``, and the calls that it serves."""

    async def mirror(requests: object, context: Any) -> None:
        if context.method.endswith("Late"):  # messages wait for their handler
            await asyncio.sleep(1)
        while (request := await context.read()) is not grpc.aio.EOF:
            await context.write(request)

    def find(method: str, metadata: object) -> Any:
        return grpc.stream_stream_rpc_method_handler(mirror)

    async def serve() -> None:
        held = HeldBytes(_HELD_BYTES_MAX)
        # The clock advances on every read, so the server is often overloaded.
        budget = TimeBudget(itertools.count(step=0.001).__next__, lambda: 0.0)
        connection = ServerConnection(
            _LIMITS,
            held,
            budget,
            lambda call: Priority.ORDINARY,
            _STREAMS_MAX,
            find,
            lambda _: None,
            lambda peer, reason: None,
        )
        await _talk(connection, held, data)
        assert not connection.calls

    run(serve())


def check_client(data: bytes) -> None:
    """``ClientConnection``, and the calls that it makes."""

    async def call() -> None:
        held = HeldBytes(_HELD_BYTES_MAX)
        readers: list[asyncio.Task[None]] = []

        def begin() -> None:
            calls = [_begin_call(connection, request) for request in _REQUESTS]
            readers.extend(asyncio.create_task(_read(call)) for call in calls)

        connection = ClientConnection(_LIMITS, held, begin, lambda: None, lambda reason: None)
        await _talk(connection, held, data)
        assert all(reader.done() for reader in readers)
        await asyncio.gather(*readers)

    run(call())


class _Channel:
    """See ``CallChannel``."""

    def __init__(self, connection: ClientConnection) -> None:
        self._connection = connection

    def begin(self, call: ClientCall) -> None:
        """See ``CallChannel``."""
        call.connected(self._connection)

    def ended(self, call: ClientCall) -> None:
        """See ``CallChannel``."""


def _begin_call(connection: ClientConnection, request: bytes) -> ClientCall:
    return ClientCall(
        _Channel(connection),
        encode_fields([(b":path", b"/test.Service/Any")]),
        request,
        None,
        None,
        streams_requests=False,
        timeout_s=None,
        wait_for_ready=False,
    )


async def _read(call: ClientCall) -> None:
    with suppress(grpc.aio.AioRpcError):
        async for _ in call:
            pass
    await call.initial_metadata()
    await call.trailing_metadata()


# Parsers


def check_fields(data: bytes) -> None:
    """Check ``FieldDecoder`` and the functions that parse its fields."""
    with suppress(ConnectionFault):
        fields = FieldDecoder().decode(data)
        metadata_of(fields)
        read_status(fields)
        for _, value in fields:
            read_timeout(value)


def check_batches(data: bytes) -> None:
    """Decode record batches as consumers do, but skip the checksums, which a fuzzer cannot
    guess."""
    with suppress(
        CorruptBatchError, CorruptRecordsError, DecompressionError, UnsupportedCodecError
    ):
        for found in iterate_frames(data):
            header = parse_header(data, found.batch_start, found.end)
            payload = data[found.batch_start + header.payload_start : found.end]
            decode_records(decompress(header.codec, payload), header.record_count)


def check_query(data: bytes) -> None:
    """Parse the first line as a search query, and apply it to the rest as a record. The prefilter
    must not exclude a record that matches."""
    text, _, value = data.partition(b"\n")
    with suppress(QueryError):
        query, line = (
            parse_query(text.decode(errors="replace")),
            ParsedLine("topic", None, value, ()),
        )
        interpret(line)
        if query is not None and query.matches(line):
            list(query.matched_texts(line))
            assert Prefilter(query.required()).positions_in(value) != []


CHECKS: dict[str, Callable[[bytes], None]] = {
    "server": check_server,
    "client": check_client,
    "fields": check_fields,
    "batches": check_batches,
    "query": check_query,
    "logql": fuzzed_logql.check_logql,
    "jwt": fuzzed_jwt.check_jwt,
    "kafka_requests": fuzzed_kafka.check_requests,
    "kafka_records": fuzzed_kafka.check_records,
    "logins": fuzzed_logins.check_logins,
    "http2_unauthenticated": fuzzed_ports.check_grpc_port,
    "http1_unauthenticated": fuzzed_ports.check_grpc_port,
    "encodings": fuzzed_ports.check_encodings,
    "admin_port": fuzzed_ports.check_admin_port,
    "syslog": fuzzed_logs.check_syslog,
    "upload": fuzzed_logs.check_upload,
    "loki_push": fuzzed_logs.check_push,
    "entries": fuzzed_logs.check_entries,
    "formats": check_line,
    "masking": fuzzed_masking.check_masking,
    "sealed_records": fuzzed_sealing.check_records,
    "sealed_payload": fuzzed_sealing.check_payload,
}
