"""Checks of the code that receives log lines: syslog, plain HTTP, Loki's push, and ``ship``."""

import gzip
import zlib
from contextlib import suppress
from datetime import UTC

from millstream.record import compression
from millstream_protocol.errors import ServiceError
from millstream_server.broker.produce.validation import TIMESTAMP_MS_MAX
from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.fields.loki.streams import PushedStream, pushed_nanos
from millstream_server.logs.ingestion.loki.decoding import decode, decode_export, decode_if_quick
from millstream_server.logs.ingestion.loki.push import LokiPush
from millstream_server.logs.ingestion.syslog.framing import NotSyslogError, SyslogFramer
from millstream_server.logs.ingestion.syslog.messages import (
    AHEAD_MS_MAX,
    BEHIND_MS_MAX,
    convert,
)
from millstream_server.logs.ingestion.text import upload
from tests.cluster.loki_pushes import as_json, as_otlp, as_protobuf
from tests.log_formats import SAMPLES

# The limit is small, so that inputs of a few kilobytes reach it.
_BYTES_MAX = 256
_FRAMING_BYTES = 16
_PIECE_BYTES_MAX = 300
# 2026-01-02T03:04:05Z
_NOW_MS = 1_767_323_045_000

SYSLOG_SEED = (
    b'<11>1 2026-01-02T03:04:05.678+01:00 web app 7 - [id a="b"] \xef\xbb\xbfline\n'
    b"33 <30>Jan  2 03:04:05 app[1]: a\nb c"
    b"<14>from Python\0"
    b"300 <14>" + b"x" * 296
)
ENTRIES_SEED = (
    b'2026-01-02 03:04:05,678 ERROR failed\r\nTraceback (most recent call last):\n  File "a"\n'
    b"ValueError: caf\xe9\n\npanic: no\n\ngoroutine 1 [running]:\nmain.main()\n\t/a.go:1\n"
    b'{"log":"a\\n","stream":"stdout","attrs":{"a":"b"},"time":"2026-01-02T03:04:05.1Z"}\n'
    b"2026-01-02T03:04:05.1Z stderr P a\n2026-01-02T03:04:05.2Z stderr F b\nweb-1  | line"
)
UPLOAD_SEED = b"topic=a&service=%C3%A9&host=b&timezone=Europe/Berlin\n" + gzip.compress(b"a\nb\n")
_STREAM = ({"app": "caf\xe9\n"}, [(_NOW_MS * 10**6 + 7, "line", {"detected_level": "warn"})])
PUSH_SEEDS = [
    as_json(_STREAM),
    compression.decompress(compression.SNAPPY, as_protobuf(_STREAM), _BYTES_MAX),
    zlib.compress(as_json(_STREAM), wbits=-15),
    b'{"streams":[{"labels":"{}","entries":[{"ts":"2026-01-02T03:04:05.6+01:00","line":"a"}]}]}',
    as_otlp(
        {"service.name": "a"}, {"severityNumber": 9, "body": [1.5], "attributes": {"b": {"c": 1}}}
    ),
]
FORMAT_SEEDS = [sample.text.encode() for sample in SAMPLES]


def _pieces(data: bytes) -> list[bytes]:
    """The size of the pieces is arbitrary, but deterministic for each input."""
    size = 1 + zlib.crc32(data) % _PIECE_BYTES_MAX
    return [data[begin : begin + size] for begin in range(0, len(data), size)]


def check_syslog(data: bytes) -> None:
    """A connection holds one message at most, and every message gets a plausible time."""
    framer, messages = SyslogFramer(_BYTES_MAX), []
    with suppress(NotSyslogError):
        for piece in _pieces(data):
            framer.feed(piece)
            messages += iter(framer.take, None)
            assert framer.buffered_bytes <= _BYTES_MAX + _FRAMING_BYTES
        framer.end()
        messages += iter(framer.take, None)
        assert not framer.buffered_bytes
    assert all(len(message) <= _BYTES_MAX and message in data for message in messages)
    for message in (data, *messages):
        for zone in (None, UTC):
            offset_ms = convert(message, _NOW_MS, zone).timestamp_ms - _NOW_MS
            assert -BEHIND_MS_MAX <= offset_ms <= AHEAD_MS_MAX


def check_upload(data: bytes) -> None:
    """The first line is the query of a request to /v1/lines, and the rest is its body."""
    query, _, body = data.partition(b"\n")
    with suppress(ServiceError):
        request = upload.request_of(query)
        upload.check_parameters(request)
        upload.zone_of(request)
    with suppress(ServiceError):
        assert len(upload.checked_text(body)) <= upload.TEXT_BYTES_MAX


def check_push(data: bytes) -> None:
    """In each format, a push is rejected, or its lines can be stored with their times."""
    for body, is_json, encoding in (
        (data, True, ""),
        (data, True, "deflate"),
        (data, False, ""),
        (compression.compress(compression.SNAPPY, data), False, ""),
    ):
        quick = decode_if_quick(body, is_json=is_json, encoding=encoding)
        try:
            push = decode(body, is_json=is_json, encoding=encoding)
        except ServiceError as error:
            error.message.encode()
            assert quick is None
            continue
        _check_storable(push)
    for is_json in (True, False):
        with suppress(ServiceError):
            _check_storable(
                decode_export(data, is_json=is_json, encoding="", now_ns=_NOW_MS * 10**6)
            )


def _check_storable(push: LokiPush) -> None:
    assert bool(push.rejected) == bool(push.first_problem.encode())
    for stream in push.streams:
        pushed = PushedStream(dict(stream.labels.pairs))
        for entry in stream.columns.entries():
            timestamp_ms, nanos = divmod(entry.time_ns, 10**6)
            assert 0 <= timestamp_ms <= TIMESTAMP_MS_MAX
            assert pushed_nanos(pushed.headers(nanos, entry.metadata)) == nanos


def check_entries(data: bytes) -> None:
    """All input is consumed, and a broker accepts every entry."""
    reader = EntryReader(UTC, _BYTES_MAX)
    entries = [entry for piece in _pieces(data) for entry in reader.feed(piece, _NOW_MS)]
    for entry in entries + reader.finish(_NOW_MS):
        entry.value.decode()
        assert len(entry.value) <= _BYTES_MAX
        assert 0 <= entry.timestamp_ms <= TIMESTAMP_MS_MAX
    assert reader.position == len(data)
