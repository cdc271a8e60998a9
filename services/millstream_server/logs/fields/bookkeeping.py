"""The fields that OpenTelemetry adds for its own use, and that say little about a line.

Rows and messages for people omit them. They stay searchable, and a line's details show them.
The console's build has a copy of both patterns, which match the names that a query uses.
"""

import re
from collections.abc import Sequence

import msgspec

from millstream_server.logs.fields.extraction.members import NESTED

BOOKKEEPING = re.compile(
    r"^(severity_(number|text)|observed_time|trace_(flags|state)|scope_version"
    r"|scope_attributes(\..*)?|dropped_(attributes|events|links)_count"
    r"|telemetry\.(sdk|distro|auto)\..*|otel(SpanID|TraceSampled|ServiceName))$"
)
#: The further fields of spans. In a log line, these names can be the application's own.
SPAN_BOOKKEEPING = re.compile(r"^(parent_span_id|(events|links)(\..*)?)$")


def is_bookkeeping(name: str, *, is_span: bool = False) -> bool:
    """True if rows and messages for people omit the field with this name."""
    return bool(BOOKKEEPING.match(name) or (is_span and SPAN_BOOKKEEPING.match(name)))


def without_bookkeeping(fields_json: str, *, is_span: bool, nested: Sequence[str] = NESTED) -> str:
    """Return a JSON object of fields without the bookkeeping, or nothing if no field is left. The
    members of the ``nested`` objects are filtered too. The other values keep their spelling."""
    try:
        members = msgspec.json.decode(fields_json, type=dict[str, msgspec.Raw])
    except msgspec.DecodeError, RecursionError:
        return fields_json
    kept = {name: raw for name, raw in members.items() if not is_bookkeeping(name, is_span=is_span)}
    for name in kept.keys() & nested:
        # An attribute named ``links`` is the application's own, even in a span.
        if rest := without_bookkeeping(bytes(kept[name]).decode(), is_span=False, nested=()):
            kept[name] = msgspec.Raw(rest)
        else:
            del kept[name]
    if not kept:
        return ""
    return fields_json if kept == members else msgspec.json.encode(kept).decode()
