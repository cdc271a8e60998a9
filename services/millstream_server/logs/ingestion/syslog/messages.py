"""Converts a syslog message to a record. This module does no I/O.

A wrong timestamp hides a line from a search of the last hour, and retention may delete it at once.
Devices often have a wrong clock or an unknown zone, and most messages arrive immediately, so the
time of arrival replaces every doubtful time. The stored text keeps the original.
"""

from datetime import tzinfo
from typing import NamedTuple

from millstream_server.logs.entries.encodings import UTF_8, decode
from millstream_server.logs.line.formats.times import parse_time_ns, zoned_time_ns
from millstream_server.logs.line.layers import unwrap

#: A relay may deliver its queue after an outage of a weekend.
BEHIND_MS_MAX = 3 * 24 * 3_600_000
AHEAD_MS_MAX = 60_000
_NS_PER_MS = 1_000_000


class SyslogRecord(NamedTuple):
    """The parts of a record that depend on the message."""

    value: bytes
    timestamp_ms: int
    names_host: bool


def convert(message: bytes, arrival_ms: int, zone: tzinfo | None) -> SyslogRecord:
    """Convert a message. ``zone`` is that of times without one, or None if it is not known."""
    text = decode(message, UTF_8)
    layer = unwrap(text)
    fields = layer.fields if layer else {}
    timestamp_ms = _timestamp_ms(fields.get("time"), arrival_ms, zone)
    return SyslogRecord(text.encode(), timestamp_ms, bool(fields.get("host")))


def _timestamp_ms(stated: object, arrival_ms: int, zone: tzinfo | None) -> int:
    if not isinstance(stated, str):
        return arrival_ms
    if zone is None:
        time_ns = zoned_time_ns(stated)
    else:
        time_ns = parse_time_ns(stated, zone, arrival_ms * _NS_PER_MS)
    if time_ns is None:
        return arrival_ms
    time_ms = time_ns // _NS_PER_MS
    return time_ms if -BEHIND_MS_MAX <= time_ms - arrival_ms <= AHEAD_MS_MAX else arrival_ms
