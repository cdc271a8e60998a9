"""Converts encoded log records to lines, on the event loop or in a worker. Does no I/O."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from google.protobuf.message import DecodeError
from msgspec import Struct
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord

from millstream_server.logs.ingestion.otlp.json_messages import JsonMessages
from millstream_server.logs.ingestion.otlp.json_records import usual_record
from millstream_server.logs.ingestion.otlp.layout import records_in
from millstream_server.logs.ingestion.otlp.log_records import (
    PlainRecord,
    ResourceFields,
    ScopeFields,
    lines_of,
    plain_record,
)
from millstream_server.logs.ingestion.otlp.protobuf_records import plain_records
from millstream_server.logs.ingestion.otlp.repair import PRUNED_WARNING, decode

# A current time in seconds, milliseconds or microseconds is smaller, and would fall in early 1970.
_TIME_NS_MIN = 10**16
_UNIT_WARNING = (
    "a record has a time in 1970, so it is stored with the time at which it was observed or "
    "received: timeUnixNano and observedTimeUnixNano must be in nanoseconds"
)


class ScopeRecords(Struct):
    """Consecutive records of one scope, and the arguments of ``lines_of`` that they share."""

    origin: ResourceFields
    scope_fields: ScopeFields
    line_bytes_max: int
    #: A result of ``ExportLayout.scope_logs``.
    encoded: bytes


class ConvertedRecords(Struct):
    """The result of a conversion."""

    #: For each ``ScopeRecords``, its lines and their timestamps in milliseconds.
    scopes: list[tuple[list[bytes], list[int | None]]] = []
    #: The number of invalid records, and the reason for the first.
    rejected: int = 0
    first_problem: str = ""
    warnings: set[str] = set()
    #: The warning about the first unknown field in JSON.
    unknown_field: str = ""


def convert(scopes: Sequence[ScopeRecords], are_json: bool) -> ConvertedRecords:
    """Convert records, and count those that are invalid."""
    result = ConvertedRecords()
    json_messages = JsonMessages() if are_json else None
    for scope in scopes:
        lines: list[bytes] = []
        timestamps_ms: list[int | None] = []
        records = list(_records(scope.encoded, json_messages, result))
        for line, time_ns, observed_ns in lines_of(
            scope.origin, scope.scope_fields, scope.line_bytes_max, records
        ):
            lines.append(line)
            if time_ns >= _TIME_NS_MIN:
                timestamps_ms.append(time_ns // 1_000_000)
                continue
            if time_ns:
                # No search of recent lines would find the line, and retention would delete it.
                result.warnings.add(_UNIT_WARNING)
            timestamps_ms.append(observed_ns // 1_000_000 if observed_ns >= _TIME_NS_MIN else None)
        result.scopes.append((lines, timestamps_ms))
    result.unknown_field = json_messages.warning if json_messages else ""
    return result


def _records(
    scope_logs: bytes, json_messages: JsonMessages | None, result: ConvertedRecords
) -> Iterator[PlainRecord]:
    if json_messages is not None:
        return _each_valid(scope_logs, partial(_of_json, json_messages), result)
    try:
        return plain_records(scope_logs)
    except DecodeError:
        return _each_valid(scope_logs, _of_protobuf, result)


def _each_valid(
    scope_logs: bytes,
    read: Callable[[bytes, ConvertedRecords], PlainRecord],
    result: ConvertedRecords,
) -> Iterator[PlainRecord]:
    for data in records_in(scope_logs):
        try:
            yield read(data, result)
        except ValueError as error:
            result.rejected += 1
            result.first_problem = result.first_problem or str(error)


def _of_json(messages: JsonMessages, text: bytes, result: ConvertedRecords) -> PlainRecord:
    return usual_record(text) or _of_protobuf(messages.encode(LogRecord.DESCRIPTOR, text), result)


def _of_protobuf(data: bytes, result: ConvertedRecords) -> PlainRecord:
    record, pruned = decode(LogRecord, data)
    if pruned:
        result.warnings.add(PRUNED_WARNING)
    return plain_record(record)
