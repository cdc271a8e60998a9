"""Decodes a push in Protobuf. This module does no I/O.

Protobuf's parser holds the GIL for a whole message, and fails on its first bad value. It therefore
gets a stream in *slices* of limited size. A slice ends before bytes that look like the start of an
entry. A line may contain such bytes too, but the slice then ends within a field, and the parser
fails.

Reading a field from Python costs more than parsing it. A slice is therefore parsed a second time,
with a type that *merges* its entries: the parser then returns the lines of all entries as one list,
and their seconds and nanoseconds as two more.

If the parser fails, or an entry is invalid or needs a correction, the slice is decoded one field at
a time. That rejects only the invalid entries, each with its reason.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import repeat
from operator import add, attrgetter, mul
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError
from google.protobuf.timestamp_pb2 import Timestamp

from millstream.record.protobuf_fields import delimited_tag, fields
from millstream_server.logs.ingestion.loki.headers import Pairs
from millstream_server.logs.ingestion.loki.labels import parse_labels
from millstream_server.logs.ingestion.loki.push import (
    EntryColumns,
    LokiPush,
    PushEntry,
    checked_time,
    need_no_correction,
)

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

_SLICE_BYTES = 128 * 1024
_SLICE_BYTES_MAX = 256 * 1024
# The tag and the length of an entry, those of its time, and the tag of the seconds.
_ENTRY_START = re.compile(rb"\x12[\x80-\xff]{0,4}[\x00-\x7f]\x0a[\x02-\x11]\x08")
_GET_TIME = attrgetter("time")
_GET_SECONDS = attrgetter("seconds")
_GET_NANOS = attrgetter("nanos")
_GET_LINE = attrgetter("line")
_GET_METADATA = attrgetter("metadata")
_GET_PAIR = attrgetter("name", "value")


def _stream_type(*, merges_entries: bool) -> Any:
    """Return Loki's ``StreamAdapter``. Its labels and lines are bytes, because they need not be
    UTF-8. Its labels are repeated, so that empty labels differ from absent labels."""
    field = descriptor_pb2.FieldDescriptorProto
    repeated = field.LABEL_REPEATED
    # The parser merges the occurrences of a message that is not repeated, and joins their lists.
    entries_label = field.LABEL_OPTIONAL if merges_entries else repeated
    scalar_label = repeated if merges_entries else field.LABEL_OPTIONAL
    file = descriptor_pb2.FileDescriptorProto(name="loki_push.proto", syntax="proto3")
    time = file.message_type.add(name="Time")
    time.field.add(name="seconds", number=1, type=field.TYPE_INT64, label=scalar_label)
    time.field.add(name="nanos", number=2, type=field.TYPE_INT32, label=scalar_label)
    pair = file.message_type.add(name="Pair")
    pair.field.add(name="name", number=1, type=field.TYPE_STRING)
    pair.field.add(name="value", number=2, type=field.TYPE_STRING)
    entry = file.message_type.add(name="Entry")
    entry.field.add(name="time", number=1, type_name="Time")
    entry.field.add(name="line", number=2, type=field.TYPE_BYTES, label=scalar_label)
    entry.field.add(name="metadata", number=3, type_name="Pair", label=repeated)
    stream = file.message_type.add(name="Stream")
    stream.field.add(name="labels", number=1, type=field.TYPE_BYTES, label=repeated)
    stream.field.add(name="entries", number=2, type_name="Entry", label=entries_label)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Stream"))


_parse_stream = _stream_type(merges_entries=False).FromString
_parse_merged = _stream_type(merges_entries=True).FromString


def decode_protobuf(body: bytes, *, is_on_loop: bool = False) -> LokiPush:
    """Decode a body. Raises ValueError if it is malformed, and the errors of ``LokiPush``."""
    push = LokiPush(len(body), is_on_loop)
    data = memoryview(body)
    for tag, begin, end in fields(data):
        push.count_part()
        if tag == _STREAM:
            _StreamDecoder(push, data[begin:end]).run()
    return push


class _StreamDecoder:
    """Adds one stream to a push."""

    def __init__(self, push: LokiPush, data: memoryview) -> None:
        self._push = push
        self._data = data
        self._label_text = b"{}"
        self._columns = EntryColumns()

    def run(self) -> None:
        at = 0
        size = len(self._data)
        while at < size:
            end = size if size - at <= _SLICE_BYTES_MAX else self._end_of_slice(at)
            if end is not None and self._add_in_bulk(at, end):
                at = end
            else:
                at = self._add_fields(at, at + _SLICE_BYTES)
        self._push.add(_labels, self._label_text, self._columns)

    def _end_of_slice(self, begin: int) -> int | None:
        """Return a likely end of a field, or None if a slice would be too large."""
        found = _ENTRY_START.search(self._data, begin + _SLICE_BYTES, begin + _SLICE_BYTES_MAX)
        return found.start() if found else None

    def _add_in_bulk(self, begin: int, end: int) -> bool:
        """Add the fields of a slice, or return False and add nothing."""
        data = bytes(self._data[begin:end])
        try:
            stream = _parse_stream(data)
            merged = _parse_merged(data).entries
        except DecodeError:
            return False
        push = self._push
        entry_count = len(stream.entries)
        pair_count = len(merged.metadata)
        push.expect_work(entry_count + pair_count)
        if not entry_count:
            return False
        # The parser drops all but the last value of a field that an entry has several times.
        has_no_repetition = stream.ByteSize() == len(data)
        columns = _merged_columns(merged, entry_count) if has_no_repetition else None
        if columns is None:
            columns = _entry_columns(stream.entries[:])
        if pair_count:
            pair_lists = map(_GET_METADATA, stream.entries[:])
            columns.metadata = list(map(tuple, map(map, repeat(_GET_PAIR), pair_lists)))
        if not need_no_correction(columns.times_ns, columns.metadata):
            return False
        label_texts = stream.labels[:]
        push.count_parts(len(label_texts) + entry_count + pair_count)
        if label_texts:
            self._label_text = label_texts[-1]
        if begin:
            self._columns.extend(columns)
        else:
            self._columns = columns
        return True

    def _add_fields(self, at: int, end_min: int) -> int:
        """Add one field after another until ``end_min`` is reached. Returns the next position."""
        push = self._push
        data = self._data
        for tag, begin, end in fields(data, at):
            push.count_part()
            if tag == _LABELS:
                self._label_text = bytes(data[begin:end])
            elif tag == _ENTRY:
                try:
                    self._columns.append(_entry(push, data[begin:end]))
                except ValueError as problem:
                    push.reject(1, problem)
            if end >= end_min:
                return end
        return len(data)


def _merged_columns(merged: Any, entry_count: int) -> EntryColumns | None:
    """Return entries without their metadata, or None if any omits a field because it is empty."""
    time = merged.time
    seconds = time.seconds[:]
    nanos = time.nanos[:] or [0] * entry_count
    lines = merged.line[:]
    if not len(seconds) == len(nanos) == len(lines) == entry_count:
        return None
    return EntryColumns(_times_ns(seconds, nanos), lines, [()] * entry_count)


def _entry_columns(entries: list[Any]) -> EntryColumns:
    """Return entries without their metadata."""
    times = list(map(_GET_TIME, entries))
    times_ns = _times_ns(map(_GET_SECONDS, times), map(_GET_NANOS, times))
    return EntryColumns(times_ns, list(map(_GET_LINE, entries)), [()] * len(entries))


def _times_ns(seconds: Iterable[int], nanos: Iterable[int]) -> list[int]:
    return list(map(add, map(mul, seconds, repeat(10**9)), nanos))


def _labels(push: LokiPush, text: bytes) -> Pairs:
    return push.pairs(parse_labels(text))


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
