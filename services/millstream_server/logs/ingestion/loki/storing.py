"""Stores the lines of a push."""

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from functools import lru_cache, partial
from itertools import groupby, islice, repeat
from operator import add, floordiv, mod

from millstream.logging.split_ids import kept_split_id, new_split_id
from millstream.v1.line_service_pb2 import PushStreamsRequest, PushStreamsResponse
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.logs.ingestion.encoded_headers import EncodedHeaders, LineHeaders
from millstream_server.logs.ingestion.loki.decoding import decode, decode_export, decode_if_quick
from millstream_server.logs.ingestion.loki.labels import StreamLabels
from millstream_server.logs.ingestion.loki.pieces import (
    entry_of,
    headers_of,
    pieces_of_entry,
    whole_line_of,
)
from millstream_server.logs.ingestion.loki.push import (
    EntryColumns,
    LokiPush,
    PushEntry,
    PushRequest,
    PushStream,
)
from millstream_server.logs.ingestion.retries import Attempt, RetryFilter
from millstream_server.logs.ingestion.writer import LineSource, LineTarget, LineWriter
from millstream_server.runtime.rpc.account import BYTES_IN
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.web.converter import ThreadedConverter

# The caller may write to the topic, so a denial concerns its creation.
_MISSING_TOPIC = (Reason.UNKNOWN_TOPIC, Reason.PERMISSION_DENIED)
# The event loop cannot interrupt a step. It has at most this many lines and metadata pairs.
_STEP_PARTS = 1024
# The limit of the labels that the lines of a step repeat, unless it has a single line.
_STEP_LABEL_BYTES = 1024 * 1024
# The records in a step that builds each record separately.
_SLOW_STEP_RECORDS = 16


async def store_push(
    request: PushStreamsRequest | PushRequest,
    topic: str,
    caller: Caller,
    retries: RetryFilter,
    decoder: ThreadedConverter,
) -> PushStreamsResponse:
    """Serve `PushStreams`. A retry of a stored push reports no lines. Raises ServiceError."""
    body = request.body
    is_json = request.is_json
    encoding = request.content_encoding
    check_topic_name(topic)
    push: LokiPush | None
    if isinstance(request, PushRequest) and request.is_otlp:
        now_ns = retries.store.clock.wall_ms() * NANOS_PER_MS
        decode_body = partial(decode_export, is_json=is_json, encoding=encoding, now_ns=now_ns)
        push = await decoder.request(decode_body, body, slow=True)
    elif (push := decode_if_quick(body, is_json=is_json, encoding=encoding)) is None:
        decode_body = partial(decode, is_json=is_json, encoding=encoding)
        push = await decoder.request(decode_body, body, slow=True)
    # The table of calls has charged only the compressed size.
    if caller.account.limited:
        caller.account.charge(BYTES_IN, max(0, push.body_bytes - len(body)))
    # The call holds the body three times: encoded, parsed, and as bytes.
    memory_bytes = 3 * len(body) + push.memory_bytes
    write = partial(_write_push, push, topic)
    response = await retries.store_once(caller, topic, push.digest or body, memory_bytes, write)
    return _all_stored(0) if response is None else response


async def _write_push(
    push: LokiPush, topic: str, writer: LineWriter, attempt: Attempt
) -> PushStreamsResponse:
    if push.rejected or push.lines_without_time:
        attempt.exclude()
    attempt.is_ambiguous = _has_one_whole_millisecond(push.streams)
    line_count = 0
    for stream in push.streams:
        line_count += await _write(writer, topic, stream)
    try:
        await writer.finish()
    except ServiceError as error:
        if error is not writer.first_error:  # The response counts rejected lines.
            raise
    if not (push.rejected or writer.rejected or push.warnings or push.unknown_field):
        return _all_stored(line_count)
    topic_problem = writer.first_error.message if writer.first_error else ""
    messages = [push.first_problem or topic_problem, *sorted(push.warnings), push.unknown_field]
    return PushStreamsResponse(
        stored=line_count - writer.rejected,
        rejected=push.rejected + writer.rejected,
        first_error="; ".join(filter(None, messages)),
    )


def _has_one_whole_millisecond(streams: list[PushStream]) -> bool:
    """Return True if all entries have the same time, and that is a whole millisecond."""
    if not streams:
        return False
    first_ns = streams[0].columns.times_ns[0]
    return first_ns % NANOS_PER_MS == 0 and all(
        stream.columns.times_ns.count(first_ns) == len(stream.columns) for stream in streams
    )


@lru_cache(maxsize=64)
def _all_stored(line_count: int) -> PushStreamsResponse:
    """Return the usual response. Pushes share it, so it must not be changed."""
    return PushStreamsResponse(stored=line_count)


async def _write(writer: LineWriter, topic: str, stream: PushStream) -> int:
    """Add the lines of a stream, and return their number. Each piece counts as a line."""
    labels = stream.labels
    source = LineSource(topic, key=None, partition_key=labels.partition_key)
    target = await writer.target(source)
    if isinstance(target, ServiceError):
        if target.reason not in _MISSING_TOPIC:
            raise target
        hint = f"create the topic with 'millstream topic create {topic}'"
        raise ServiceError(Reason.UNAVAILABLE, f"{target.message}; {hint}")
    line_count = 0
    for columns in _steps(stream):
        nanos = map(mod, columns.times_ns, repeat(NANOS_PER_MS))
        headers = labels.headers.of_lines(nanos, columns.metadata)
        if headers is None or not _fit(columns, labels, headers, target.settings.max_message_bytes):
            line_count += await _write_each(writer, target, labels, columns)
            continue
        timestamps_ms = list(map(floordiv, columns.times_ns, repeat(NANOS_PER_MS)))
        await writer.add_all(target, columns.lines, timestamps_ms, headers)
        line_count += len(timestamps_ms)
    return line_count


def _steps(stream: PushStream) -> Iterable[EntryColumns]:
    columns = stream.columns
    lines_max = min(_STEP_PARTS, 1 + _STEP_LABEL_BYTES // stream.labels.headers.size_bytes)
    if len(columns.lines) <= lines_max and not any(columns.metadata):
        return (columns,)
    return _divided(columns, lines_max)


def _divided(columns: EntryColumns, lines_max: int) -> Iterator[EntryColumns]:
    total = len(columns.lines)
    at = 0
    while at < total:
        metadata = columns.metadata[at : at + lines_max]
        count = lines_max
        if any(metadata):
            count = min(count, _STEP_PARTS // (1 + max(map(len, metadata))))
        yield columns if count >= total and not at else columns[at : at + count]
        at += count


def _fit(
    columns: EntryColumns, labels: StreamLabels, headers: LineHeaders, record_bytes_max: int
) -> bool:
    """Return True if each entry fits into one record."""
    bound_bytes = max(map(len, columns.lines)) + labels.headers.size_bytes
    if bound_bytes <= record_bytes_max and not any(columns.metadata):
        return True
    largest_bytes: int = max(map(add, map(len, columns.lines), headers.sizes()))
    return largest_bytes <= record_bytes_max


async def _write_each(
    writer: LineWriter, target: LineTarget, labels: StreamLabels, columns: EntryColumns
) -> int:
    """Like ``_write``, for entries that may be too large, or have many different levels."""
    stream = PushedStream(dict(labels.pairs))
    bytes_max = target.settings.max_message_bytes
    line_count = 0
    for is_large, run in groupby(
        ((entry, headers_of(entry, stream)) for entry in columns.entries()),
        lambda pair: len(pair[0].line) + pair[1].size_bytes > bytes_max,
    ):
        if is_large:
            for entry, _ in run:
                line_count += await _write_pieces(writer, target, stream, entry)
        else:
            records = ((each.line, each.time_ns // NANOS_PER_MS, headers) for each, headers in run)
            line_count += await _write_records(writer, target, records)
    return line_count


async def _write_pieces(
    writer: LineWriter, target: LineTarget, stream: PushedStream, entry: PushEntry
) -> int:
    """Apply the topic's policies to a large entry, and then split it on a thread, because
    shortening JSON can take seconds."""
    split_id = new_split_id()
    if target.has_policies:
        masked = await writer.apply_policies(target, whole_line_of(entry, stream, split_id))
        if masked is None:
            return 1
        entry, stream = entry_of(masked, entry.time_ns)
        split_id = kept_split_id(split_id)
    bytes_max = target.settings.max_message_bytes
    pieces = pieces_of_entry(entry, stream, target.source.topic, bytes_max, split_id)
    records = await asyncio.to_thread(
        lambda: [(piece, entry.time_ns // NANOS_PER_MS, headers) for headers, piece in pieces]
    )
    async with writer.checked_pieces() if target.has_policies else nullcontext():
        return await _write_records(writer, target, iter(records))


async def _write_records(
    writer: LineWriter, target: LineTarget, records: Iterator[tuple[bytes, int, EncodedHeaders]]
) -> int:
    """Add values with their timestamps and headers, and return their number."""
    line_count = 0
    while step := list(islice(records, _SLOW_STEP_RECORDS)):
        lines, timestamps_ms, headers = zip(*step, strict=True)
        await writer.add_all(target, lines, timestamps_ms, LineHeaders.of(headers))
        line_count += len(step)
    return line_count
