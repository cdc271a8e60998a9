"""Writes the same lines as ``lines.line_of``, for many log records at once. Does no I/O."""

from collections.abc import Sequence
from itertools import repeat
from operator import add, attrgetter, mul, not_

import msgspec

from millstream_server.logs.ingestion.otlp import field_columns as columns
from millstream_server.logs.ingestion.otlp import lines
from millstream_server.logs.ingestion.otlp.core_fields import json_texts, severity_fields
from millstream_server.logs.ingestion.otlp.lines import LineScope
from millstream_server.logs.ingestion.otlp.log_records import RecordColumns

_encode = msgspec.json.encode
_level_of = attrgetter("level")
_original_of = attrgetter("original")


def lines_of(
    records: RecordColumns, scopes: Sequence[LineScope], counts: Sequence[int]
) -> list[bytes]:
    """Return the line of each record. ``counts`` has the number of records in each scope."""
    levels, severities = _severities(records)
    attributes, core = columns.attributes_and_core(records.attributes, scopes, counts, {})
    fields = [
        [b"{"] * len(records.bodies),
        columns.times(lines.TIME, times_or_observed_ns(records)),
        levels,
        columns.repeated([scope.fields.logger + lines.MESSAGE for scope in scopes], counts),
        _messages(records.bodies),
        core,
        attributes,
        severities,
        columns.optional(lines.EVENT_NAME, map(_encode, records.event_name), records.event_name),
        columns.ids(lines.TRACE_ID, records.trace_id),
        columns.ids(lines.SPAN_ID, records.span_id),
        columns.numbers(lines.TRACE_FLAGS, records.flags),
        columns.times(lines.OBSERVED_TIME, records.observed_time_unix_nano),
        columns.numbers(lines.DROPPED_COUNT, records.dropped_attributes_count),
    ]
    return columns.joined(fields, core, scopes, counts)


def times_or_observed_ns(records: RecordColumns) -> Sequence[int]:
    """Return the time of each record, or its observed time if it has no time."""
    times_ns = records.time_unix_nano
    observed_ns = records.observed_time_unix_nano
    if not any(times_ns):
        return observed_ns
    if not observed_ns or all(times_ns):
        return times_ns
    return list(map(add, times_ns, map(mul, observed_ns, map(not_, times_ns))))


def _messages(bodies: list[object]) -> list[bytes]:
    are_strings = set(map(type, bodies)) == {str}
    return list(map(_encode, bodies) if are_strings else json_texts(bodies))


def _severities(records: RecordColumns) -> tuple[list[bytes], list[bytes]]:
    """Return the column of the level, and the column of the original severity."""
    texts = records.severity_text
    numbers = records.severity_number
    if not (any(texts) or any(numbers)):
        return [], []
    pairs = list(zip(texts or repeat(""), numbers or repeat(0), strict=False))
    fields = columns.looked_up({pair: severity_fields(*pair) for pair in set(pairs)}, pairs)
    return list(map(_level_of, fields)), list(map(_original_of, fields))
