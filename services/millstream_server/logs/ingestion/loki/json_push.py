"""Decodes a push in JSON. This module does no I/O.

A stream has ``stream`` and ``values``, or the older ``labels`` and ``entries``, which
python-logging-loki sends by default. Other fields are ignored::

    {"streams": [{"stream": {"app": "cart"}, "values": [["1769860800000000000", "no stock"]]}]}

Entries are parsed in runs. If a run has anything but valid entries of strings, its entries are
parsed one at a time, by a slower parser that accepts more.
"""

import json
from itertools import islice
from operator import attrgetter
from typing import Any

import msgspec
from google.protobuf.timestamp_pb2 import Timestamp

from millstream_server.logs.ingestion.json_cursor import (
    PARSED_BYTES_MAX,
    RUN_BYTES_MAX,
    JsonCursor,
)
from millstream_server.logs.ingestion.loki.headers import Pairs
from millstream_server.logs.ingestion.loki.labels import parse_labels
from millstream_server.logs.ingestion.loki.push import (
    OVERFLOW,
    EntryColumns,
    LokiPush,
    PushEntry,
    checked_time,
    need_no_correction,
)


class _UsualEntry(msgspec.Struct, array_like=True, forbid_unknown_fields=True, gc=False):
    time: str
    line: str
    metadata: dict[str, str] = {}


_parse_usual = msgspec.json.Decoder(list[_UsualEntry]).decode
_parse = json.JSONDecoder(strict=False).decode


def decode_json(body: bytes, *, is_on_loop: bool = False) -> LokiPush:
    """Decode a body. Raises ValueError if it is malformed, and the errors of ``LokiPush``."""
    push = LokiPush(len(body), is_on_loop)
    cursor = JsonCursor(body)
    has_streams = False
    for name in cursor.names():
        push.count_part()
        if name != "streams":
            cursor.value()
            continue
        has_streams = True
        for _ in cursor.elements():
            push.count_part()
            _add_stream(push, cursor)
    cursor.end()
    if not has_streams:
        raise ValueError('it has no field "streams"')
    return push


def _add_stream(push: LokiPush, cursor: JsonCursor) -> None:
    labels = None
    columns = EntryColumns()
    has_entries = False
    for name in cursor.names():
        if name in ("values", "entries") and not has_entries:
            has_entries = True
            columns = _entries(push, cursor)
            continue
        if name in ("values", "entries"):
            raise ValueError("a stream has two lists of entries")
        push.count_part()
        text = cursor.value()
        if name == "stream" or (name == "labels" and labels is None):
            labels = text
    if not has_entries:
        raise ValueError('a stream has no field "values"')
    push.add(_labels, b"{}" if labels is None else bytes(labels), columns)


def _entries(push: LokiPush, cursor: JsonCursor) -> EntryColumns:
    columns = EntryColumns()
    for run in cursor.runs():
        if len(run) > RUN_BYTES_MAX:
            _add_entry(push, run, columns)
            continue
        array = b"[" + run + b"]"
        usual = _usual_entries(array)
        if usual is not None:
            push.count_parts(len(usual) + sum(map(len, usual.metadata)))
            columns.extend(usual)
            continue
        in_run = JsonCursor(array)
        for _ in in_run.elements():
            _add_entry(push, in_run.value(), columns)
    return columns


def _usual_entries(array: bytes) -> EntryColumns | None:
    """Return the entries of an array, or None if any needs ``_add_entry``."""
    try:
        entries = _parse_usual(array)
        times = list(map(attrgetter("time"), entries))
        times_ns = list(map(int, times))
    except ValueError:
        return None
    metadata: list[Pairs] = list(map(tuple, map(dict.items, map(attrgetter("metadata"), entries))))
    if not "".join(times).isdecimal() or not need_no_correction(times_ns, metadata):
        return None
    return EntryColumns(times_ns, list(map(str.encode, map(attrgetter("line"), entries))), metadata)


def _add_entry(push: LokiPush, text: memoryview, columns: EntryColumns) -> None:
    push.count_part()
    try:
        columns.append(_entry(push, _parsed_entry(text)))
    except ValueError as problem:
        push.reject(1, problem)


def _entry(push: LokiPush, value: Any) -> PushEntry:
    match value:
        case [str() | int() as time, line, *rest] if str(time).isdecimal() and len(rest) <= 1:
            metadata = _pairs(push, rest[0]) if rest else ()
            return PushEntry(checked_time(int(time)), _encoded(line), metadata)
        case {"ts": str(time), "line": str(line)}:
            return PushEntry(checked_time(_of_rfc_3339(time)), _encoded(line))
        case dict():
            raise ValueError(
                'an entry in the older format needs the strings "ts" and "line", as in '
                '{"ts": "2026-01-31T12:00:00Z", "line": "LINE"}'
            )
    raise ValueError('an entry must be ["NANOSECONDS", "LINE"], optionally with a metadata object')


def _of_rfc_3339(text: str) -> int:
    time = Timestamp()
    try:
        time.FromJsonString(text)
        return time.ToNanoseconds()
    except ValueError, OverflowError:
        raise ValueError("the time of an entry is not in the format of RFC 3339") from None


def _labels(push: LokiPush, text: bytes) -> Pairs:
    value = _parsed(memoryview(text))
    if isinstance(value, str):
        return push.pairs(parse_labels(_encoded(value)))
    return _pairs(push, value)


def _pairs(push: LokiPush, value: Any) -> Pairs:
    if not value:
        return ()
    if not isinstance(value, dict):
        raise ValueError('labels and metadata must be objects, such as {"name": "value"}')
    return push.pairs((_encoded(name), _encoded(one)) for name, one in value.items())


def _parsed_entry(text: memoryview) -> Any:
    """Parse a large entry in parts. Large metadata remains text, which needs far less memory."""
    if len(text) <= PARSED_BYTES_MAX or bytes(text[:1]) != b"[":
        return _parsed(text)
    cursor = JsonCursor(bytes(text))
    parts = [cursor.value() for _ in islice(cursor.elements(), 4)]
    return [
        {OVERFLOW: str(part, "utf-8", "replace")} if _is_too_large(part) else _parsed(part)
        for part in parts
    ]


def _is_too_large(text: memoryview) -> bool:
    return len(text) > PARSED_BYTES_MAX and bytes(text[:1]) != b'"'


def _parsed(text: memoryview) -> Any:
    if _is_too_large(text):
        raise ValueError(f"an entry or its labels have more than {PARSED_BYTES_MAX} bytes")
    try:
        return _parse(str(text, "utf-8", "surrogateescape"))
    except (ValueError, RecursionError) as error:
        raise ValueError(f"an entry or its labels are not valid JSON: {error}") from None


def _encoded(value: Any) -> bytes:
    """Return a string with its original bytes, and any other value as JSON: logging libraries pass
    on the numbers and objects that a program gives them."""
    if value is None:
        return b""
    try:
        text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    except RecursionError:
        raise ValueError("a line, a label or a metadata value is nested too deeply") from None
    try:
        return text.encode(errors="surrogateescape")
    except UnicodeEncodeError:  # JavaScript may truncate a string within a surrogate pair.
        return text.encode(errors="backslashreplace")
