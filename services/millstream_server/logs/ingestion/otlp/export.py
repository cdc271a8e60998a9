"""Serves OTLP's `Export` for logs and traces, converting its records one piece at a time.

An export can fail in three ways. If some records can never be stored, the response counts them in a
partial success, and the others are stored. If no record can be stored, the export fails
permanently. A temporary error fails the export with UNAVAILABLE. The exporter then retries it,
which duplicates the records that were already stored. Only the retry of an export that was stored
completely is recognized.
"""

import asyncio
from collections.abc import Callable, Iterable
from functools import cache, lru_cache, partial
from typing import Any

from google.protobuf.message import Message
from msgspec import Struct
from msgspec.structs import replace
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream.record.protobuf_fields import fields
from millstream.transport.tracebacks import without_tracebacks
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.conversion import (
    CONVERSIONS,
    ConvertedRecords,
    ScopeRecords,
    convert_if_cheap,
)
from millstream_server.logs.ingestion.otlp.core_fields import (
    ResourceFields,
    fields_of,
    headers_and_origin,
)
from millstream_server.logs.ingestion.otlp.json_export import WithJsonRecords
from millstream_server.logs.ingestion.otlp.large_spans import SHORTENED_WARNING, shortened_span
from millstream_server.logs.ingestion.otlp.layout import (
    ExportLayout,
    RecordRun,
    divided,
    runs_if_small,
)
from millstream_server.logs.ingestion.otlp.lines import LineScope
from millstream_server.logs.ingestion.otlp.rejections import RejectionReports
from millstream_server.logs.ingestion.otlp.repair import PRUNED_WARNING, decode
from millstream_server.logs.ingestion.otlp.signals import LOGS, TRACES, Signal
from millstream_server.logs.ingestion.otlp.worker import convert_in_worker
from millstream_server.logs.ingestion.retries import Attempt, RetryFilter
from millstream_server.logs.ingestion.templates import key_of, topic_of
from millstream_server.logs.ingestion.whole_lines import WholeLine
from millstream_server.logs.ingestion.writer import (
    LineSource,
    LineStore,
    LineTarget,
    LineWriter,
)
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice

# Records are converted in pieces whose lines have about this size. A piece takes some tens of
# milliseconds, so a large export neither fills the memory nor keeps a worker from other senders.
_PIECE_BYTES = 512 * 1024
# Converting this much costs the event loop about as much as passing it to a worker.
_ON_LOOP_PIECE_BYTES_MAX = 32 * 1024
# The limit for Protobuf log records, if the text of their bodies makes up the difference.
_ON_LOOP_TEXT_PIECE_BYTES_MAX = 128 * 1024
# What a line adds to the size of its record, apart from the fields of its resource and scope.
_LINE_BYTES = 100
# A larger resource or scope is converted on a thread.
_ON_LOOP_BYTES_MAX = 32 * 1024
# A sender repeats its resource and its scopes in every export, so their conversions are cached.
_CACHED_BYTES_MAX = 2 * 1024
_CACHED_MAX = 1024

_ToSource = Callable[[Resource], tuple[LineSource, ResourceFields]]


class StoredExports:
    """Serves `Export` for a signal whose records become lines."""

    def __init__(
        self,
        signal: Signal,
        store: LineStore,
        rejections: RejectionReports,
        topic: Callable[[Caller], str],
        key: str,
    ) -> None:
        """``topic`` returns a template, or raises the ServiceError that rejects an export. ``key``
        is a template too. Only a partial success is reported to ``rejections`` here, because the
        ports report exports that fail."""
        self._signal = signal
        self._retries = RetryFilter(store, rejections.note_retry)
        self._rejections = rejections
        self._topic = topic
        self._key = key

    async def export(self, request: bytes, caller: Caller) -> Any:
        """Store the records of an encoded request. Raises ServiceError."""
        write = partial(self._write, _sources_for(self._topic(caller), self._key), request, caller)
        response = await self._retries.store_once(caller, "", request, len(request), write)
        return self._signal.response(0) if response is None else response

    async def _write(
        self,
        to_source: _ToSource,
        request: bytes,
        caller: Caller,
        writer: LineWriter,
        attempt: Attempt,
    ) -> Any:
        response = await _RunningExport(self._signal, to_source, writer, attempt, request).run()
        error = writer.first_error
        if error is not None:
            self._rejections.note_records(caller.address, writer.rejected, error.message)
        return response


async def runs_of(signal: Signal, request: bytes) -> Iterable[RecordRun]:
    """Return the runs of an encoded request. Raises ServiceError."""
    if runs := runs_if_small(request):
        return runs
    layout = ExportLayout(request)
    try:
        for _ in layout.scan():
            if time_is_up():
                await yield_time_slice()
    except ValueError as error:
        message = f"the bytes are not a message of type {signal.request.name}: {error}"
        raise ServiceError(Reason.INVALID_REQUEST, message) from None
    return layout.runs()


class _RunningExport(Struct):
    """One export in progress."""

    _signal: Signal
    _to_source: _ToSource
    _writer: LineWriter
    _attempt: Attempt
    _request: bytes
    # The records that wait for their conversion, and the target of each entry.
    _piece: list[ScopeRecords] = []
    _targets: list[LineTarget] = []
    _piece_bytes: int = 0
    _warnings: set[str] = set()
    _unknown_field: str = ""
    _is_unique: bool = False
    # The timestamps so far. It stops growing once it shows that the export is not ambiguous.
    _timestamps_ms: set[int | None] = set()

    async def run(self) -> Any:
        """Store the records, and return the response. Raises ServiceError."""
        writer = self._writer
        await self._add_runs(await runs_of(self._signal, self._request))
        await self._write_piece()
        self._attempt.is_ambiguous = len(self._timestamps_ms) == 1 and not self._is_unique
        await writer.finish()
        problem = "" if writer.first_error is None else writer.first_error.message
        warnings = *sorted(self._warnings), self._unknown_field
        return self._signal.response(writer.rejected, problem, *warnings)

    async def _add_runs(self, runs: Iterable[RecordRun]) -> None:
        resource = scope = None
        for run in runs:
            if resource is not None and time_is_up():
                await yield_time_slice()
            if run.resource is not resource:
                resource = run.resource
                target, origin = await self._target(resource)
            if isinstance(target, ServiceError):
                await self._reject(run.count, target)
                continue
            if run.scope is not scope:
                scope = run.scope
                scope_fields = await self._shared(InstrumentationScope, scope, fields_of)
            if isinstance(scope_fields, ServiceError):
                await self._reject(run.count, scope_fields)
                continue
            await self._add_run(run, target, LineScope(origin, scope_fields, target.line_bytes_max))

    async def _target(
        self, resource: memoryview
    ) -> tuple[LineTarget | ServiceError, ResourceFields]:
        """Return a resource's target or the error that rejects its records, and its core fields."""
        converted = await self._shared(Resource, resource, self._to_source)
        if isinstance(converted, ServiceError):
            return converted, ResourceFields()
        source, origin = converted
        return await self._writer.target(source), origin

    async def _add_run(self, run: RecordRun, target: LineTarget, scope: LineScope) -> None:
        if len(run.encoded) > MESSAGE_BYTES_MAX:
            [(_, begin, end)] = fields(run.encoded)  # Only a single record can be this large.
            if end - begin > MESSAGE_BYTES_MAX:
                await self._reject(1, _too_large(self._signal.records.message_type, end - begin))
                return
        shared_bytes = len(scope.origin.text) + len(scope.fields.logger) + len(scope.fields.details)
        line_bytes = _LINE_BYTES + shared_bytes
        records_max = max(1, _PIECE_BYTES // line_bytes)
        for part in [run] if run.count <= records_max else divided(run, records_max):
            self._piece.append(ScopeRecords(scope, bytes(part.encoded), part.count))
            self._targets.append(target)
            self._piece_bytes += len(part.encoded) + part.count * line_bytes
            if self._piece_bytes >= _PIECE_BYTES:
                await self._write_piece()

    async def _reject(self, count: int, error: ServiceError) -> None:
        if self._writer.first_error is None:  # A waiting record may have an earlier error.
            await self._write_piece()
        self._writer.reject(count, error)

    async def _write_piece(self) -> None:
        if not self._piece:
            return
        writer = self._writer
        targets = self._targets
        converted = await self._convert_piece()
        self._piece = []
        self._targets = []
        self._piece_bytes = 0
        self._warnings |= converted.warnings
        self._unknown_field = self._unknown_field or converted.unknown_field
        self._is_unique |= converted.is_unique
        if converted.rejected:
            writer.reject(
                converted.rejected, ServiceError(Reason.INVALID_REQUEST, converted.first_problem)
            )
        for target, (lines, timestamps_ms) in zip(targets, converted.scopes, strict=True):
            if None in timestamps_ms:
                self._attempt.exclude()
            if not self._is_unique and len(self._timestamps_ms) <= 1:
                self._timestamps_ms.update(timestamps_ms)
            if self._signal is TRACES and max(map(len, lines), default=0) > target.line_bytes_max:
                await self._add_with_large_spans(target, lines, timestamps_ms)
            else:
                await writer.add_or_split(target, lines, timestamps_ms)

    async def _add_with_large_spans(
        self, target: LineTarget, lines: list[bytes], timestamps_ms: list[int | None]
    ) -> None:
        begin = 0
        for index, line in enumerate(lines):
            if len(line) > target.line_bytes_max:
                await self._writer.add_all(target, lines[begin:index], timestamps_ms[begin:index])
                await self._add_large_span(target, line, timestamps_ms[index])
                begin = index + 1
        await self._writer.add_all(target, lines[begin:], timestamps_ms[begin:])

    async def _add_large_span(self, target: LineTarget, line: bytes, time_ms: int | None) -> None:
        """Apply the topic's policies to the whole span, and then shorten it."""
        if not target.has_policies:
            await self._add_shortened(target, line, time_ms)
            return
        source = target.source
        whole = WholeLine(source.key, line, source.headers.decoded())
        masked = await self._writer.apply_policies(target, whole)
        if masked is not None:
            source = LineSource.of(source.topic, masked.key, dict(masked.headers))
            async with self._writer.checked_pieces():
                await self._add_shortened(replace(target, source=source), masked.value, time_ms)

    async def _add_shortened(self, target: LineTarget, line: bytes, time_ms: int | None) -> None:
        short = await asyncio.to_thread(shortened_span, line, target.line_bytes_max)
        if len(short) <= target.line_bytes_max < len(line):
            self._warnings.add(SHORTENED_WARNING)
        await self._writer.add_all(target, [short], [time_ms])

    async def _convert_piece(self) -> ConvertedRecords:
        signal = self._signal
        piece = self._piece
        are_json = isinstance(self._request, WithJsonRecords)
        if self._piece_bytes <= _ON_LOOP_PIECE_BYTES_MAX:
            return CONVERSIONS[signal.name](piece, are_json)
        if self._piece_bytes <= _ON_LOOP_TEXT_PIECE_BYTES_MAX and signal is LOGS and not are_json:
            converted = convert_if_cheap(piece, _ON_LOOP_PIECE_BYTES_MAX)
            if converted is not None:
                return converted
        return await convert_in_worker(self._writer.submit_to_worker, signal.name, piece, are_json)

    async def _shared[Parsed: Message, Result](
        self, message_type: type[Parsed], data: memoryview, read: Callable[[Parsed], Result]
    ) -> Result | ServiceError:
        """Decode a resource or a scope and pass it to ``read``, or return the error that rejects
        its records. The result is cached for other exports, so the caller must not change it."""
        if len(data) > MESSAGE_BYTES_MAX:  # the parser would hold the GIL for too long
            return _too_large(message_type.DESCRIPTOR, len(data))
        result: Result
        try:
            if len(data) <= _CACHED_BYTES_MAX:
                result, pruned = _cached(message_type, bytes(data), read)
            elif len(data) <= _ON_LOOP_BYTES_MAX:
                result, pruned = _converted(message_type, bytes(data), read)
            else:
                result, pruned = await asyncio.to_thread(_converted, message_type, data, read)
        except ServiceError as error:
            return without_tracebacks(error)
        if pruned:
            self._warnings.add(PRUNED_WARNING)
        return result


def _too_large(descriptor: Any, size: int) -> ServiceError:
    return ServiceError(
        Reason.RECORD_TOO_LARGE,
        f"a {descriptor.name} has {size} bytes, at most {MESSAGE_BYTES_MAX} are accepted",
    )


def _converted(
    message_type: type[Message], data: bytes | memoryview, read: Callable[[Any], Any]
) -> tuple[Any, bool]:
    """Return the converted message, and whether a value was replaced with ``TOO_DEEP``."""
    try:
        message, pruned = decode(message_type, bytes(data))
    except ValueError as error:
        raise ServiceError(Reason.INVALID_REQUEST, str(error)) from None
    return read(message), pruned


_cached: Callable[..., tuple[Any, bool]] = lru_cache(maxsize=_CACHED_MAX)(_converted)


@cache  # The function is a part of the keys in ``_cached``, so it must stay the same object.
def _sources_for(topic: str, key: str) -> _ToSource:
    return partial(_source_of, topic, key)


def _source_of(topic: str, key: str, resource: Resource) -> tuple[LineSource, ResourceFields]:
    attributes, origin = headers_and_origin(resource)
    source = LineSource.of(topic_of(topic, attributes), key_of(key, attributes), attributes)
    return source, origin
