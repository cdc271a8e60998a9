"""Reads the events and the links of a stored span. No I/O.

Any program can write a line that looks like a span, so a member of another shape is only counted.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec
from msgspec import Raw, Struct

from millstream_server.logs.fields.traces.ids import normalized_id
from millstream_server.logs.formats.times import zoned_time_ns
from millstream_server.search.traces.texts import NAME_LENGTH_MAX, first_line, one_line, pairs_of

#: Of a span's further events or links, the first and the last ones are shown.
PER_SPAN_MAX = 20

_STACK_TRACE = "exception.stacktrace"


class Event(NamedTuple):
    """As ``TraceEvent``."""

    #: Nanoseconds since 1970 by the span's own clock, or 0.
    time_ns: int
    name: str
    detail: str


class Link(NamedTuple):
    """As ``TraceLink``."""

    trace_id: str
    span_id: str
    detail: str


class _StoredEvent(Struct):
    name: str
    time: str = ""
    attributes: dict[str, Raw] = {}


class _StoredLink(Struct):
    trace_id: str = ""
    span_id: str = ""
    attributes: dict[str, Raw] = {}


_decode_list = msgspec.json.Decoder(list[Raw]).decode
_decode_event = msgspec.json.Decoder(_StoredEvent).decode
_decode_link = msgspec.json.Decoder(_StoredLink).decode


def events_in(stored: Raw, span_detail: str) -> tuple[tuple[Event, ...], int]:
    """Return the events by time, and the number of the omitted ones. An event does not repeat the
    detail of its span."""
    found, omitted = _members(stored, _decode_event)
    events = [
        Event(
            zoned_time_ns(event.time) or 0,
            first_line(event.name),
            "" if (detail := _detail_of(event)) == span_detail else detail,
        )
        for event in found
    ]
    return tuple(sorted(events, key=lambda event: event.time_ns)), omitted


def links_in(stored: Raw) -> tuple[tuple[Link, ...], int]:
    """Return the links, and the number of the omitted ones."""
    found, omitted = _members(stored, _decode_link)
    links = (
        Link(
            normalized_id(link.trace_id[:NAME_LENGTH_MAX]) or "",
            link.span_id[:NAME_LENGTH_MAX].lower(),
            pairs_of(link.attributes),
        )
        for link in found
    )
    return tuple(links), omitted


def _members[Member](stored: Raw, decode: Callable[[Raw], Member]) -> tuple[list[Member], int]:
    texts = _decoded(stored, _decode_list) or []
    half = PER_SPAN_MAX // 2
    shown = texts[:half] + texts[half:][-half:]
    members = [member for text in shown if (member := _decoded(text, decode)) is not None]
    return members, len(texts) - len(members)


def _decoded[Member](text: Raw, decode: Callable[[Raw], Member]) -> Member | None:
    try:
        return decode(text)
    except ValueError, RecursionError:
        return None


def _detail_of(event: _StoredEvent) -> str:
    stated = (event.attributes.get(name, Raw()) for name in ("exception.type", "exception.message"))
    parts: list[Any] = [_decoded(text, msgspec.json.decode) for text in stated]
    title = ": ".join(part for part in parts if part and isinstance(part, str))
    # A stack trace would fill the row, and the span shows its exception anyway.
    others = {name: text for name, text in event.attributes.items() if name != _STACK_TRACE}
    return one_line(title) or pairs_of(others)
