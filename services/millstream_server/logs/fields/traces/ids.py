"""The IDs that link the lines of one trace or request.

``id_names.json`` has the usual names of their fields, the most reliable first. The name
``trace_id`` also stands for its aliases in the table of formats.
"""

import json
import re
from pathlib import Path

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.extraction.possible_names import possible_names
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.traces.constant_ids import is_constant_id

_NAMES: dict[str, list[str]] = json.loads(Path(__file__).with_name("id_names.json").read_bytes())
TRACE_ID_NAMES = tuple(_NAMES["trace_id"])
ID_NAMES = (*TRACE_ID_NAMES, *_NAMES["request_id"])
#: The field or header of W3C's trace context, which contains a trace ID.
TRACEPARENT_NAME = "traceparent"
#: The fields that identify the request of a line, the most reliable first.
GROUPING_NAMES = (*TRACE_ID_NAMES, TRACEPARENT_NAME, *_NAMES["request_id"])
# The first name is a core field, which is shown anyway.
_SHOWN_FIELDS = tuple(map(LineField, [*_NAMES["request_id"], *TRACE_ID_NAMES[1:]]))
#: The hexadecimal digits of a trace ID in OpenTelemetry and W3C's trace context.
TRACE_ID_LENGTH = 32
# Zipkin's IDs may have 16 digits, and Jaeger omits leading zeros. Only one such ID in a million is
# shorter than this, so a shorter text is rather a counter.
_DIGITS_MIN = 12
_HEXADECIMAL = re.compile(f"[0-9a-f]{{{_DIGITS_MIN},{TRACE_ID_LENGTH}}}")
# https://www.w3.org/TR/trace-context/#traceparent-header
_TRACEPARENT = re.compile(r"(?i)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}")
#: Datadog writes a trace ID of 64 bits in this field as a decimal number.
DECIMAL_ID_NAME = "dd.trace_id"
_DECIMAL = re.compile("[1-9][0-9]{0,19}")


def decoded_id(name: str, text: str | None) -> str | None:
    """Return the text of a field with an ID, but a decimal trace ID as a span would have it."""
    if name == DECIMAL_ID_NAME and text and _DECIMAL.fullmatch(text):
        return f"{int(text):0{TRACE_ID_LENGTH}x}"
    return text


def normalized_id(text: str | None) -> str | None:
    """Return the text that all spellings of a trace ID or request ID have in common, or None for a
    placeholder. It has lower case and no hyphens. A hexadecimal ID is padded with zeros, as OTLP
    pads it, and a ``traceparent`` stands for its trace ID."""
    if text and len(text) > TRACE_ID_LENGTH:
        text = traceparent_ids(text)[0] or text
    if not text or is_constant_id(text):
        return None
    plain = text.lower().replace("-", "")
    is_short = len(plain) < TRACE_ID_LENGTH and _HEXADECIMAL.fullmatch(plain)
    return plain.zfill(TRACE_ID_LENGTH) if is_short else plain


def hexadecimal_id(text: str) -> str:
    """Return ``normalized_id`` if a span could have this ID, and otherwise an empty text."""
    normalized = normalized_id(text) or ""
    return normalized if _HEXADECIMAL.fullmatch(normalized) else ""


def shortest_spelling(trace_id: str) -> str:
    """Return the digits that every spelling of a ``hexadecimal_id`` has."""
    return trace_id.lstrip("0").zfill(_DIGITS_MIN)


def traceparent_ids(text: str) -> tuple[str, str]:
    """Return the trace ID and the span ID of a ``traceparent``, or else two empty texts."""
    found = _TRACEPARENT.fullmatch(text)
    return (found[1], found[2]) if found else ("", "")


def request_id_of(line: ParsedLine) -> str | None:
    """Return the ID of a line's request, or else a trace ID that is not a core field."""
    names = possible_names(line)
    texts = (field.read(line).main_text for field in _SHOWN_FIELDS if field.name in names)
    return next(filter(normalized_id, texts), None)
