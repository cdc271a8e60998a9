"""Encodes results as Loki's JSON, in small parts between which the event loop can run.

The order of the keys matters, because Grafana decodes a response as it arrives.
"""

import math
from collections.abc import AsyncGenerator, Iterable, Iterator, Sequence
from decimal import Decimal

from msgspec.json import encode

import millstream
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice
from millstream_server.search.logql.series import Matrix
from millstream_server.search.logql.units import SECOND_NS
from millstream_server.search.results.log_entries import LogEntry

Parts = Iterator[bytes]

#: The version in the responses that name one.
VERSION = f"millstream-{millstream.__version__}"
_CHUNK_BYTES = 64 * 1024
_LEVEL = "detected_level"


async def chunks(parts: Iterable[bytes]) -> AsyncGenerator[bytes]:
    """Join parts into chunks that are worth sending, and let other tasks run meanwhile."""
    chunk = bytearray()
    for part in parts:
        chunk += part
        while len(chunk) > _CHUNK_BYTES:
            yield bytes(chunk[:_CHUNK_BYTES])
            del chunk[:_CHUNK_BYTES]
        if time_is_up():
            await yield_time_slice()
    yield bytes(chunk)


def wrapped(data: Parts, warnings: Sequence[str] = ()) -> Parts:
    """Encode a successful response."""
    yield b'{"status":"success","data":'
    yield from data
    yield _ending(warnings)


def unwrapped(
    key: str, items: Iterable[bytes], warnings: Sequence[str], *, limit: int | None = None
) -> Parts:
    """Encode a successful response that has a list of encoded items in place of ``data``."""
    yield b"{%s:" % encode(key)
    yield from array(items)
    if limit is not None:
        yield b',"limit":%d' % limit
    yield _ending(warnings)


def result(kind: bytes, value: Iterable[bytes], *, categorized: bool = False) -> Parts:
    """Encode the ``data`` of a query."""
    flags = b'"encodingFlags":["categorize-labels"],' if categorized else b""
    yield b'{"resultType":"%s",%s"result":' % (kind, flags)
    yield from value
    yield b"}"


def array(items: Iterable[bytes]) -> Parts:
    """Encode a list of encoded items."""
    yield b"["
    for index, item in enumerate(items):
        yield b"," + item if index else item
    yield b"]"


def streams(entries: Iterable[LogEntry], *, categorized: bool) -> Parts:
    """Encode lines as a list of streams. The lines of each stream keep their order."""
    by_labels: dict[bytes, list[LogEntry]] = {}
    for entry in entries:
        if categorized:
            # Grafana selects the context of a line by its stream, which must have all levels.
            labels = {name: value for name, value in entry.stream.items() if name != _LEVEL}
        else:
            labels = entry.stream | entry.metadata | entry.parsed
        by_labels.setdefault(encode(labels, order="sorted"), []).append(entry)
        yield b""
    line = _categorized_line if categorized else _line
    yield from _series(b"stream", ((key, map(line, lines)) for key, lines in by_labels.items()))


def matrix(series: Matrix) -> Parts:
    """Encode the series of a range query."""
    return _series(
        b"metric",
        (
            (encode(dict(labels)), map(sample, points, points.values()))
            for labels, points in series.items()
        ),
    )


def vector(series: Matrix, time_ns: int) -> Parts:
    """Encode the series of an instant query."""
    return array(
        b'{"metric":%s,"value":%s}' % (encode(dict(labels)), sample(time_ns, points[time_ns]))
        for labels, points in series.items()
    )


def sample(time_ns: int, value: float) -> bytes:
    """Encode a time in seconds, to the millisecond, and a value."""
    seconds = b"%d.%03d" % (time_ns // SECOND_NS, time_ns % SECOND_NS // 10**6)
    return b'[%s,"%s"]' % (seconds.removesuffix(b".000"), _number(value).encode())


def _ending(warnings: Sequence[str]) -> bytes:
    return b',"warnings":%s}' % encode(warnings) if warnings else b"}"


def _number(value: float) -> str:
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    text = str(value)
    return f"{Decimal(text):f}" if "e" in text else text.removesuffix(".0")


def _series(key: bytes, series: Iterable[tuple[bytes, Iterable[bytes]]]) -> Parts:
    yield b"["
    for index, (labels, values) in enumerate(series):
        yield b'%s{"%s":%s,"values":' % (b"," if index else b"", key, labels)
        yield from array(values)
        yield b"}"
    yield b"]"


def _line(entry: LogEntry) -> bytes:
    return encode((str(entry.time_ns), entry.line))


def _categorized_line(entry: LogEntry) -> bytes:
    level = {_LEVEL: entry.stream[_LEVEL]} if _LEVEL in entry.stream else {}
    categories = {"structuredMetadata": level | entry.metadata, "parsed": entry.parsed}
    return encode((str(entry.time_ns), entry.line, categories))
