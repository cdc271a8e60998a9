"""Decodes spans from Protobuf or from usual JSON. Does no I/O.

Both encodings give objects with the field names of OTLP's `Span`. Their attributes stay undecoded,
until one call decodes those of all spans, events or links.
"""

from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Any

import msgspec
from msgspec import Struct

from millstream_server.logs.ingestion.otlp.json_records import Count, JsonPair, attribute_objects
from millstream_server.logs.ingestion.otlp.message_views import ShallowSpans
from millstream_server.logs.ingestion.otlp.protobuf_records import decoded_attributes
from millstream_server.logs.ingestion.otlp.values import as_list

Attributes = dict[str, object]
_AttributeDecoder = Callable[[list[Any]], list[Attributes]]


class SpanMember(Struct, gc=False):
    """An event or a link."""

    message: Any
    attributes: Attributes


class DecodedSpans(Struct):
    """Consecutive spans."""

    spans: list[Any]
    #: Spans with equal attributes may share one object.
    attributes: list[Attributes]
    #: The events and the links of the spans that have any, by the index of the span.
    events: dict[int, list[SpanMember]]
    links: dict[int, list[SpanMember]]


def protobuf_spans(scope_spans: bytes) -> DecodedSpans:
    """Decode the spans of an encoded `ScopeSpans`. Raises DecodeError if any is invalid."""
    return _decoded(as_list(ShallowSpans.FromString(scope_spans).spans), decoded_attributes)


def usual_json_spans(texts: Iterable[bytes]) -> DecodedSpans | None:
    """Decode spans, or return None if any is invalid, or is not written as exporters do."""
    try:
        return _decoded(list(map(_decode_json, texts)), attribute_objects)
    except ValueError, OverflowError, RecursionError, msgspec.DecodeError:
        return None


def _decoded(spans: list[Any], decode: _AttributeDecoder) -> DecodedSpans:
    events, links = (_members(spans, field, decode) for field in ("events", "links"))
    return DecodedSpans(spans, decode(spans), events, links)


def _members(
    spans: list[Any], field: str, decode: _AttributeDecoder
) -> dict[int, list[SpanMember]]:
    lists = {at: as_list(own) for at, own in enumerate(map(attrgetter(field), spans)) if own}
    if not lists:
        return {}
    attributes = iter(decode([member for own in lists.values() for member in own]))
    return {at: list(map(SpanMember, own, attributes)) for at, own in lists.items()}


def _time_ns(value: int | str) -> int:
    time_ns = int(value)
    if time_ns >> 64:
        raise ValueError("the time is out of range")
    return time_ns


class _JsonPart(Struct, rename="camel", forbid_unknown_fields=True, gc=False):
    attributes: tuple[JsonPair, ...] = ()
    dropped_attributes_count: Count = 0


class _JsonEvent(_JsonPart):
    time_unix_nano: int | str = 0
    name: str = ""

    def __post_init__(self) -> None:
        self.time_unix_nano = _time_ns(self.time_unix_nano)


class _JsonLink(_JsonPart):
    # The ids are decoded as text, and then replaced with their bytes.
    trace_id: Any = ""
    span_id: Any = ""
    trace_state: str = ""
    flags: Count = 0

    def __post_init__(self) -> None:
        self.trace_id = bytes.fromhex(self.trace_id)
        self.span_id = bytes.fromhex(self.span_id)


class _JsonStatus(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    code: Count = 0
    message: str = ""


class _JsonSpan(_JsonLink):
    parent_span_id: Any = ""
    name: str = ""
    kind: Count = 0
    start_time_unix_nano: int | str = 0
    end_time_unix_nano: int | str = 0
    events: tuple[_JsonEvent, ...] = ()
    dropped_events_count: Count = 0
    links: tuple[_JsonLink, ...] = ()
    dropped_links_count: Count = 0
    status: _JsonStatus = _JsonStatus()

    def __post_init__(self) -> None:
        super().__post_init__()
        self.parent_span_id = bytes.fromhex(self.parent_span_id)
        self.start_time_unix_nano = _time_ns(self.start_time_unix_nano)
        self.end_time_unix_nano = _time_ns(self.end_time_unix_nano)


_decode_json = msgspec.json.Decoder(_JsonSpan).decode
