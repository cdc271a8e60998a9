"""Converts log lines to short rows. No I/O."""

import re
from collections.abc import Mapping
from typing import Any

from millstream import InvalidRequestError, SearchHit
from millstream.shared.tooling.hits import as_text, exception_titles
from millstream.shared.units.formats import format_timestamp
from millstream_server.cli.records.decoded_output import identifying_key, readable
from millstream_server.mcp.marking import ELLIPSIS, shortened, size_of

_MESSAGE_BYTES_MAX = 400
_VALUE_BYTES_MAX = 120
_FIELDS_BYTES_MAX = 400
# A call that names its fields wants their values.
_NAMED_VALUE_BYTES_MAX = 1_000
_NAMED_FIELDS_BYTES_MAX = 4_000
# An event has no message, so its fields are its content. Ten such rows fit into a response.
_EVENT_FIELDS_BYTES_MAX = 1_900
_REFERENCE = re.compile(r"([\w.-]+):(\d{1,9}):(\d{1,18})", re.ASCII)


def reference(topic: str, partition: int, offset: int) -> str:
    """Return the ``ref`` of a line."""
    return f"{topic}:{partition}:{offset}"


def parse_reference(text: str) -> tuple[str, int, int]:
    """Return the topic, partition and offset in a ``ref``. Raises InvalidRequestError."""
    if found := _REFERENCE.fullmatch(text.strip()):
        return found[1], int(found[2]), int(found[3])
    raise InvalidRequestError("ref must be TOPIC:PARTITION:OFFSET, as in the result of a search")


def line_row(hit: SearchHit, *, only_named_fields: bool = False) -> dict[str, Any]:
    """Return the row of a line. Its own fields are nested, so that they cannot replace ``ref``."""
    core = hit.core_fields()
    message = core.message or ""
    if hit.decoded_value and hit.decoded_value.problem:
        message = text_of(readable(hit.value, hit.decoded_value))
    row: dict[str, Any] = {
        "ref": reference(hit.topic, hit.partition, hit.offset),
        "time": format_timestamp(hit.timestamp_ms),
        "key": shortened(text_of(identifying_key(hit)), _VALUE_BYTES_MAX),
        "tombstone": hit.value is None,
        "level": shortened(core.level or "", _VALUE_BYTES_MAX),
        "service": shortened(core.service or "", _VALUE_BYTES_MAX),
        "message": shortened(message, _MESSAGE_BYTES_MAX),
        "exception": _exception_summary(hit, core.exception or ""),
    }
    if only_named_fields:
        named = hit.parsed_fields()
        row["fields"] = fitting_fields(named, _NAMED_VALUE_BYTES_MAX, _NAMED_FIELDS_BYTES_MAX)
    elif hit.is_event:
        row["fields"] = fitting_fields(core.other, _NAMED_VALUE_BYTES_MAX, _EVENT_FIELDS_BYTES_MAX)
    else:
        origin = {"trace_id": core.trace_id, "host": core.host, "logger": core.logger}
        fields = {name: value for name, value in origin.items() if value} | core.other
        row["fields"] = fitting_fields(fields, _VALUE_BYTES_MAX, _FIELDS_BYTES_MAX)
    return {name: value for name, value in row.items() if value}


def text_of(data: bytes | None) -> str:
    """Return bytes as text, with an escape for each byte that is not UTF-8."""
    return (data or b"").decode("utf-8", "backslashreplace")


def _exception_summary(hit: SearchHit, stack_trace: str) -> str:
    """Return the types and messages of an exception and its cause, in place of the stack trace."""
    titles = exception_titles(hit)
    if not titles or "\n" not in stack_trace.strip():
        return shortened(stack_trace, _MESSAGE_BYTES_MAX)
    summary = shortened(", caused by ".join(titles), _MESSAGE_BYTES_MAX)
    return f"{summary} {ELLIPSIS}{len(stack_trace.splitlines())} lines of stack trace]"


def fitting_fields(
    fields: Mapping[str, Any], value_bytes_max: int, bytes_max: int
) -> dict[str, Any]:
    """Return the first fields with shortened values, and the number of those that do not fit."""
    kept: dict[str, Any] = {}
    for name, value in fields.items():
        text = as_text(value)
        if text is None:  # The value is nested too deeply to be written.
            break
        short = shortened(text, value_bytes_max)
        entry = {shortened(name, _VALUE_BYTES_MAX): value if short == text else short}
        if size_of(kept | entry) > bytes_max:
            break
        kept |= entry
    if omitted := len(fields) - len(kept):
        kept[f"{ELLIPSIS}{omitted} fields]"] = None
    return kept
