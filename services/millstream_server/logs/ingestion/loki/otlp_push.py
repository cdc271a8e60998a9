"""Decodes an OTLP export as a push. This module does no I/O.

The modules of OTLP read the export, and ``otlp_entries`` maps its contents. Each run of records
becomes one stream of the push.
"""

from collections.abc import Callable
from functools import lru_cache
from itertools import repeat
from typing import Any

import msgspec
from google.protobuf.message import Message
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream_server.logs.formats.times import SENT_TIMES_NS
from millstream_server.logs.ingestion.loki.headers import Pairs
from millstream_server.logs.ingestion.loki.otlp_entries import (
    SharedPairs,
    lines_of,
    metadata_of,
    of_resource,
    of_scope,
)
from millstream_server.logs.ingestion.loki.push import (
    PAIRS_MAX,
    EntryColumns,
    LokiPush,
    with_overflow,
)
from millstream_server.logs.ingestion.otlp.conversion import ConvertedRecords, decode_records
from millstream_server.logs.ingestion.otlp.json_export import JsonExport
from millstream_server.logs.ingestion.otlp.layout import ExportLayout, RecordRun, runs_if_small
from millstream_server.logs.ingestion.otlp.log_records import RecordColumns
from millstream_server.logs.ingestion.otlp.repair import PRUNED_WARNING, decode
from millstream_server.logs.ingestion.otlp.signals import LOGS
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX

# A sender repeats its resource and its scopes in every export.
_CACHED_BYTES_MAX = 2 * 1024
_UNIT_WARNING = (
    "a record has a time that is out of range, so it is stored with the time at which it was "
    "observed or received: timeUnixNano and observedTimeUnixNano must be in nanoseconds"
)


def decode_otlp(body: bytes, *, is_json: bool, now_ns: int) -> LokiPush:
    """Decode a body. Raises ValueError if it is malformed, and ServiceError."""
    push = LokiPush(len(body))
    if is_json:
        export = JsonExport(LOGS, body)
        push.reject(export.rejected, ValueError(export.first_problem))
        push.unknown_field = export.unknown_field
        body = export.take_request()
    resource = scope = None
    for run in runs_if_small(body) or _scanned(body).runs():
        push.count_part()
        if run.resource is not resource:
            resource = run.resource
            from_resource = _shared(push, Resource, resource, of_resource)
        if run.scope is not scope:
            scope = run.scope
            from_scope = _shared(push, InstrumentationScope, scope, of_scope)
        if isinstance(from_resource, ValueError):
            push.reject(run.count, from_resource)
        elif isinstance(from_scope, ValueError):
            push.reject(run.count, from_scope)
        elif records := _records(push, run, is_json):
            metadata = _metadata(push, records, from_resource.metadata + from_scope.metadata)
            entries = EntryColumns(_times_ns(push, records, now_ns), lines_of(records), metadata)
            push.add(_labels, from_resource.label_text, entries)
    return push


def _scanned(request: bytes) -> ExportLayout:
    layout = ExportLayout(request)
    for _ in layout.scan():
        pass
    return layout


def _shared(
    push: LokiPush,
    message_type: type[Message],
    data: memoryview,
    read: Callable[[Any], SharedPairs],
) -> SharedPairs | ValueError:
    """Return the pairs of a resource or a scope, or the error that rejects its records."""
    if len(data) > MESSAGE_BYTES_MAX:
        return _too_large(message_type.__name__)
    convert = _cached if len(data) <= _CACHED_BYTES_MAX else _converted
    try:
        pairs, is_pruned = convert(message_type, bytes(data), read)
    except ValueError as error:
        return ValueError(str(error))
    if is_pruned:
        push.warnings.add(PRUNED_WARNING)
    push.count_parts(len(pairs.metadata))
    return pairs


def _converted(
    message_type: type[Message], data: bytes, read: Callable[[Any], SharedPairs]
) -> tuple[SharedPairs, bool]:
    message, is_pruned = decode(message_type, data)
    return read(message), is_pruned


_cached: Callable[..., tuple[SharedPairs, bool]] = lru_cache(maxsize=256)(_converted)


def _too_large(name: str) -> ValueError:
    """Protobuf's parser would hold the GIL for too long."""
    return ValueError(f"a {name} has more than {MESSAGE_BYTES_MAX} bytes")


def _records(push: LokiPush, run: RecordRun, is_json: bool) -> RecordColumns | None:
    """Return the valid records of a run, if there are any."""
    push.count_parts(run.count)
    if len(run.encoded) > MESSAGE_BYTES_MAX:  # Only a single record can be this large.
        push.reject(run.count, _too_large("LogRecord"))
        return None
    problems = ConvertedRecords()
    records = decode_records(bytes(run.encoded), is_json, problems)
    push.reject(problems.rejected, ValueError(problems.first_problem))
    push.warnings |= problems.warnings
    push.unknown_field = push.unknown_field or problems.unknown_field
    return records


def _metadata(push: LokiPush, records: RecordColumns, shared: Pairs) -> list[Pairs]:
    shared_length = sum(len(name) + len(value) for name, value in shared)
    push.count_repeated(len(records.bodies) * shared_length)
    metadata = []
    for pairs in metadata_of(records, shared):
        push.count_parts(len(pairs))
        metadata.append(pairs if len(pairs) <= PAIRS_MAX else with_overflow(pairs))
    return metadata


def _times_ns(push: LokiPush, records: RecordColumns, now_ns: int) -> list[int]:
    """Return each record's time, or else its observed time, or else the current time."""
    count = len(records.bodies)
    times_ns = list(records.time_unix_nano or repeat(0, count))
    if min(times_ns) in SENT_TIMES_NS and max(times_ns) in SENT_TIMES_NS:
        return times_ns
    for index, observed_ns in enumerate(records.observed_time_unix_nano or repeat(0, count)):
        if times_ns[index] in SENT_TIMES_NS:
            continue
        if times_ns[index] or (observed_ns and observed_ns not in SENT_TIMES_NS):
            push.warnings.add(_UNIT_WARNING)
        if observed_ns in SENT_TIMES_NS:
            times_ns[index] = observed_ns
        else:
            # Distinct times keep the order of the lines, and let Grafana page through them.
            times_ns[index] = now_ns + push.lines_without_time
            push.lines_without_time += 1
    return times_ns


def _labels(push: LokiPush, text: bytes) -> Pairs:
    return tuple(msgspec.json.decode(text, type=dict[str, str]).items())
