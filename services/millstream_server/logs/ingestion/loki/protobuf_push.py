"""Decodes a push in Protobuf, one field at a time. This module does no I/O.

Protobuf's own parser would hold the GIL for the whole body, and reject lines that are not UTF-8.
"""

from collections.abc import Iterator

from google.protobuf.message import DecodeError
from google.protobuf.timestamp_pb2 import Timestamp

from millstream_server.logs.ingestion.loki.push import (
    LokiPush,
    PushEntry,
    checked_time,
    parse_labels,
)
from millstream_server.runtime.rpc.protobuf_fields import delimited_tag, fields

# The field of a push.
_STREAM = delimited_tag(1)
# The fields of a stream.
_LABELS = delimited_tag(1)
_ENTRY = delimited_tag(2)
# The fields of an entry.
_TIME = delimited_tag(1)
_LINE = delimited_tag(2)
_METADATA = delimited_tag(3)
# The fields of a metadata pair.
_NAME = delimited_tag(1)
_VALUE = delimited_tag(2)


def decode_protobuf(body: bytes) -> LokiPush:
    """Decode a body. Raises ValueError if it is malformed, and ServiceError if it is too large."""
    push = LokiPush(len(body))
    data = memoryview(body)
    for tag, begin, end in fields(data):
        push.count_part()
        if tag == _STREAM:
            _add_stream(push, data[begin:end])
    return push


def _add_stream(push: LokiPush, data: memoryview) -> None:
    labels = b"{}"
    entries = []
    for tag, begin, end in fields(data):
        push.count_part()
        if tag == _LABELS:
            labels = bytes(data[begin:end])
        elif tag == _ENTRY:
            try:
                entries.append(_entry(push, data[begin:end]))
            except ValueError as problem:
                push.reject(1, problem)
    try:
        push.add(push.pairs(parse_labels(labels)), entries)
    except ValueError as problem:
        push.reject(len(entries), problem)


def _entry(push: LokiPush, data: memoryview) -> PushEntry:
    parts = _last_values(push, data)
    try:
        time = Timestamp.FromString(parts.get(_TIME, b""))
    except DecodeError:
        raise ValueError("the time of an entry is not a google.protobuf.Timestamp") from None
    metadata = push.pairs(_metadata(push, data)) if _METADATA in parts else ()
    return PushEntry(
        checked_time(time.seconds * 10**9 + time.nanos), parts.get(_LINE, b""), metadata
    )


def _metadata(push: LokiPush, entry: memoryview) -> Iterator[tuple[bytes, bytes]]:
    for tag, begin, end in fields(entry):
        if tag == _METADATA:
            pair = _last_values(push, entry[begin:end])
            yield pair.get(_NAME, b""), pair.get(_VALUE, b"")


def _last_values(push: LokiPush, data: memoryview) -> dict[int, bytes]:
    """Return the fields of an entry or a pair, by tag."""
    values = {}
    for tag, begin, end in fields(data):
        if tag in values or tag > _METADATA:  # Repeated and unknown fields take time too.
            push.count_part()
        values[tag] = bytes(data[begin:end])
    return values
