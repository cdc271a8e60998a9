"""Converts encoded log records and spans to lines, on the event loop or in a worker. Does no I/O.

Records are decoded to columns, and their lines are written from these. Log records in JSON, and the
records of a scope that needs a repair, are decoded one by one. The log records of a small export
are also written one by one.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import accumulate, chain, repeat
from operator import floordiv, mod

from google.protobuf.message import DecodeError
from msgspec import Struct
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from millstream_server.logs.formats.times import SENT_TIMES_NS
from millstream_server.logs.ingestion.otlp.json_messages import JsonMessages
from millstream_server.logs.ingestion.otlp.json_records import usual_record
from millstream_server.logs.ingestion.otlp.layout import records_in
from millstream_server.logs.ingestion.otlp.line_columns import lines_of, times_or_observed_ns
from millstream_server.logs.ingestion.otlp.lines import LineScope, line_of
from millstream_server.logs.ingestion.otlp.log_records import (
    PlainRecord,
    RecordColumns,
    columns_of,
    plain_record,
)
from millstream_server.logs.ingestion.otlp.message_views import ScopeOutline
from millstream_server.logs.ingestion.otlp.protobuf_records import record_columns, structure_bytes
from millstream_server.logs.ingestion.otlp.repair import PRUNED_WARNING, decode
from millstream_server.logs.ingestion.otlp.signals import LOGS, TRACES
from millstream_server.logs.ingestion.otlp.span_lines import span_lines, start_times_ns
from millstream_server.logs.ingestion.otlp.spans import (
    DecodedSpans,
    protobuf_spans,
    usual_json_spans,
)

# For fewer records, setting up columns costs more than it saves.
_COLUMN_RECORDS_MIN = 16
# OTLP's times are unsigned, so every later time is kept.
_TIME_NS_MIN = SENT_TIMES_NS.start
_NS_PER_MS = 10**6
_UNIT_WARNING = (
    "a record has a time in 1970, so it is stored with the time at which it was observed or "
    "received: timeUnixNano and observedTimeUnixNano must be in nanoseconds"
)
_SPAN_UNIT_WARNING = (
    "a span has no start, or a start in 1970, so it is stored with the time at which it was "
    "received: startTimeUnixNano and endTimeUnixNano must be in nanoseconds"
)


class ScopeRecords(Struct):
    """Consecutive records of one scope."""

    scope: LineScope
    #: A `ScopeLogs` with ``count`` records.
    encoded: bytes
    count: int


class ConvertedRecords(Struct):
    """The result of a conversion."""

    #: For each ``ScopeRecords``, its lines and their timestamps in milliseconds.
    scopes: list[tuple[list[bytes], list[int | None]]] = []
    #: True if an equal export can only be a retry: a record is a span, which has a random id, or
    #: has a time that is not a whole millisecond.
    is_unique: bool = False
    #: The number of invalid records, and the reason for the first.
    rejected: int = 0
    first_problem: str = ""
    warnings: set[str] = set()
    #: The warning about the first unknown field in JSON.
    unknown_field: str = ""


def convert_logs(piece: Sequence[ScopeRecords], are_json: bool) -> ConvertedRecords:
    """Convert log records, and count those that are invalid."""
    result = ConvertedRecords()
    messages = JsonMessages()
    read = partial(_of_json, messages) if are_json else _of_protobuf
    if are_json or sum(records.count for records in piece) < _COLUMN_RECORDS_MIN:
        _add_one_by_one(piece, read, result)
    elif not _add_in_bulk(piece, result):
        # A record that needs a repair slows down only its own scope.
        for records in piece:
            if records.count < _COLUMN_RECORDS_MIN or not _add_in_bulk([records], result):
                _add_one_by_one([records], read, result)
    result.unknown_field = messages.warning
    return result


def convert_spans(piece: Sequence[ScopeRecords], are_json: bool) -> ConvertedRecords:
    """Convert spans, and count those that are invalid."""
    result = ConvertedRecords(is_unique=True)
    counts = [records.count for records in piece]
    decoded = _usual_spans(_joined(piece), are_json)
    if decoded is None:
        messages = JsonMessages()
        repair = partial(_repaired_span, messages if are_json else None)
        valid = [list(_each_valid(records.encoded, repair, result)) for records in piece]
        counts = list(map(len, valid))
        outline = ScopeOutline(log_records=chain.from_iterable(valid))
        decoded = protobuf_spans(outline.SerializeToString())
        result.unknown_field = messages.warning
    starts_ns = start_times_ns(decoded.spans)
    scopes = [records.scope for records in piece]
    lines = span_lines(decoded, starts_ns, scopes, counts) if starts_ns else []
    timestamps_ms = [ns // _NS_PER_MS if ns >= _TIME_NS_MIN else None for ns in starts_ns]
    if None in timestamps_ms:
        result.warnings.add(_SPAN_UNIT_WARNING)
    _add_scopes(lines, timestamps_ms, counts, result)
    return result


#: The conversion for the name of each signal that is stored.
CONVERSIONS = {LOGS.name: convert_logs, TRACES.name: convert_spans}


def convert_if_cheap(
    piece: Sequence[ScopeRecords], structure_bytes_max: int
) -> ConvertedRecords | None:
    """Convert Protobuf log records, unless any needs a repair, or they have more than
    ``structure_bytes_max`` bytes apart from the text of their bodies."""
    try:
        if structure_bytes(_joined(piece)) > structure_bytes_max:
            return None
    except DecodeError:
        return None
    result = ConvertedRecords()
    return result if _add_in_bulk(piece, result) else None


def decode_records(
    scope_logs: bytes, are_json: bool, result: ConvertedRecords
) -> RecordColumns | None:
    """Return the valid records of an encoded `ScopeLogs`, if it has any, without converting them.
    The problems are added to ``result``."""
    columns = None if are_json else _valid_columns(scope_logs)
    if columns is not None:
        return columns
    messages = JsonMessages()
    read = partial(_of_json, messages) if are_json else _of_protobuf
    valid = list(_each_valid(scope_logs, read, result))
    result.unknown_field = messages.warning
    return columns_of(valid) if valid else None


def _valid_columns(scope_logs: bytes) -> RecordColumns | None:
    """Decode Protobuf records, or return None if any needs a repair."""
    try:
        return record_columns(scope_logs)
    except DecodeError:
        return None


def _usual_spans(scope_spans: bytes, are_json: bool) -> DecodedSpans | None:
    """Decode spans, or return None if any is invalid or unusual."""
    try:
        if are_json:
            return usual_json_spans(records_in(scope_spans))
        return protobuf_spans(scope_spans)
    except DecodeError:
        return None


def _joined(piece: Sequence[ScopeRecords]) -> bytes:
    """Return one `ScopeLogs` with all records."""
    return b"".join([records.encoded for records in piece])


def _add_in_bulk(piece: Sequence[ScopeRecords], result: ConvertedRecords) -> bool:
    """Add the lines of Protobuf records. Returns False, and adds nothing, if any needs a repair."""
    columns = _valid_columns(_joined(piece))
    if columns is None:
        return False
    _add_columns(piece, columns, [records.count for records in piece], result)
    return True


def _add_one_by_one(
    piece: Sequence[ScopeRecords],
    read: Callable[[bytes, ConvertedRecords], PlainRecord],
    result: ConvertedRecords,
) -> None:
    valid = [list(_each_valid(records.encoded, read, result)) for records in piece]
    counts = list(map(len, valid))
    if sum(counts) >= _COLUMN_RECORDS_MIN:
        _add_columns(piece, columns_of(list(chain.from_iterable(valid))), counts, result)
        return
    for records, decoded in zip(piece, valid, strict=True):
        lines = [line_of(record, records.scope) for record in decoded]
        timestamps_ms = [
            _timestamp_ms(scalars.time_unix_nano, scalars.observed_time_unix_nano, result)
            for scalars, _, _ in decoded
        ]
        result.scopes.append((lines, timestamps_ms))


def _add_columns(
    piece: Sequence[ScopeRecords],
    columns: RecordColumns,
    counts: list[int],
    result: ConvertedRecords,
) -> None:
    lines = lines_of(columns, [records.scope for records in piece], counts)
    _add_scopes(lines, _timestamps_ms(columns, result), counts, result)


def _add_scopes(
    lines: list[bytes], timestamps_ms: list[int | None], counts: list[int], result: ConvertedRecords
) -> None:
    begin = 0
    for end in accumulate(counts):
        result.scopes.append((lines[begin:end], timestamps_ms[begin:end]))
        begin = end


def _timestamps_ms(columns: RecordColumns, result: ConvertedRecords) -> list[int | None]:
    times_ns = times_or_observed_ns(columns)
    if not any(times_ns):
        return [None] * len(columns.bodies)
    if min(times_ns) >= _TIME_NS_MIN:
        result.is_unique |= any(map(mod, times_ns, repeat(_NS_PER_MS)))
        return list(map(floordiv, times_ns, repeat(_NS_PER_MS)))
    all_observed_ns = columns.observed_time_unix_nano or [0] * len(times_ns)
    return list(map(_timestamp_ms, times_ns, all_observed_ns, repeat(result)))


def _timestamp_ms(time_ns: int, observed_ns: int, result: ConvertedRecords) -> int | None:
    time_ns = time_ns or observed_ns
    if 0 < time_ns < _TIME_NS_MIN:
        # No search of recent lines would find the line, and retention would delete it.
        result.warnings.add(_UNIT_WARNING)
        time_ns = observed_ns
    if time_ns < _TIME_NS_MIN:
        return None
    result.is_unique |= time_ns % _NS_PER_MS != 0
    return time_ns // _NS_PER_MS


def _each_valid[Record](
    scope_logs: bytes,
    read: Callable[[bytes, ConvertedRecords], Record],
    result: ConvertedRecords,
) -> Iterator[Record]:
    for data in records_in(scope_logs):
        try:
            yield read(data, result)
        except ValueError as error:
            result.rejected += 1
            result.first_problem = result.first_problem or str(error)


def _of_json(messages: JsonMessages, text: bytes, result: ConvertedRecords) -> PlainRecord:
    return usual_record(text) or _of_protobuf(messages.encode(LogRecord.DESCRIPTOR, text), result)


def _of_protobuf(data: bytes, result: ConvertedRecords) -> PlainRecord:
    return plain_record(_decoded(LogRecord, data, result))


def _repaired_span(messages: JsonMessages | None, data: bytes, result: ConvertedRecords) -> bytes:
    """Return a span as valid Protobuf. With ``messages``, the data is JSON."""
    encoded = data if messages is None else messages.encode(Span.DESCRIPTOR, data)
    span = _decoded(Span, encoded, result)
    span.DiscardUnknownFields()  # Within a scope, they could exceed the parser's depth.
    return span.SerializeToString()


def _decoded[Message: (LogRecord, Span)](
    message_type: type[Message], data: bytes, result: ConvertedRecords
) -> Message:
    message, pruned = decode(message_type, data)
    if pruned:
        result.warnings.add(PRUNED_WARNING)
    return message
