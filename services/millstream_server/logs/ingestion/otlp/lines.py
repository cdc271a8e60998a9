"""Writes one OpenTelemetry log record as a line of JSON. Does no I/O.

A record with the severity text ``ERROR``, the body ``no stock`` and one attribute, from service
``cart``, becomes::

    {"level": "ERROR", "message": "no stock", "service": "cart", "attributes": {"item": "tea"}}

``line_columns`` writes the same lines for many records at once. Both are needed. With only the
columns, converting an export of three sample records from Protobuf takes 290 instead of 160 µs of
CPU time, which adds about a fifth to the whole request. With only this module, converting 500
records takes 18 instead of 12 ms.
"""

from binascii import hexlify
from datetime import UTC, datetime
from functools import lru_cache

from msgspec import Struct

from millstream_server.logs.ingestion.otlp.core_fields import (
    DERIVED_FROM,
    ResourceFields,
    ScopeFields,
    derived_fields,
    json_text,
    severity_fields,
)
from millstream_server.logs.ingestion.otlp.log_records import PlainRecord

# The templates of the fields.
TIME = b'"time": "%b", '
MESSAGE = b'"message": '
ATTRIBUTES = b', "attributes": %b'
EVENT_NAME = b', "event_name": %b'
TRACE_ID = b', "trace_id": "%b"'
SPAN_ID = b', "span_id": "%b"'
TRACE_FLAGS = b', "trace_flags": %d'
OBSERVED_TIME = b', "observed_time": "%b"'
DROPPED_COUNT = b', "dropped_attributes_count": %d'

NS_PER_SECOND = 10**9
NS_PER_MINUTE = 60 * NS_PER_SECOND


class LineScope(Struct):
    """The fields and the size limit that the lines of consecutive records share."""

    origin: ResourceFields
    fields: ScopeFields
    #: A line omits the core fields, which only repeat attributes, if that avoids a split.
    line_bytes_max: int


def line_of(plain: PlainRecord, scope: LineScope) -> bytes:
    """Return the line of a record."""
    record, body, attributes = plain
    observed_ns = record.observed_time_unix_nano
    time = time_field(TIME, record.time_unix_nano or observed_ns)
    severity = severity_fields(record.severity_text, record.severity_number)
    before = [b"{", time, severity.level, scope.fields.logger, MESSAGE, json_text(body)]
    core = scope.origin.text
    if not DERIVED_FROM.isdisjoint(attributes):
        core = derived_fields(scope.origin, attributes)
    dropped_count = record.dropped_attributes_count
    after = [
        ATTRIBUTES % json_text(attributes) if attributes else b"",
        severity.original,
        EVENT_NAME % json_text(record.event_name) if record.event_name else b"",
        # An id of only zeros is invalid, and means that the record is part of no trace.
        TRACE_ID % hexlify(record.trace_id) if any(record.trace_id) else b"",
        SPAN_ID % hexlify(record.span_id) if any(record.span_id) else b"",
        TRACE_FLAGS % record.flags if record.flags else b"",
        time_field(OBSERVED_TIME, observed_ns),
        DROPPED_COUNT % dropped_count if dropped_count else b"",
        scope.fields.details,
        b"}",
    ]
    line = b"".join([*before, core, *after])
    fits_without_core = len(line) - len(core) <= scope.line_bytes_max < len(line)
    return b"".join(before + after) if fits_without_core else line


def time_field(template: bytes, time_ns: int) -> bytes:
    """Fill the template of a time field, or return no text for the time 0."""
    if not time_ns:
        return b""
    minute, later_ns = divmod(time_ns, NS_PER_MINUTE)
    return minute_template(template, minute) % divmod(later_ns, NS_PER_SECOND)


@lru_cache(maxsize=1024)  # Most records are from the last few minutes.
def minute_template(template: bytes, minute: int) -> bytes:
    """Fill the template of a time field up to the given minute since 1970. The result is a template
    for the seconds and the nanoseconds."""
    start = json_text(datetime.fromtimestamp(60 * minute, UTC))
    return template % (start[1:].removesuffix(b'00Z"') + b"%02d.%09dZ")
