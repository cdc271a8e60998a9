"""Stores the lines of a push."""

from functools import partial

from millstream.v1.line_service_pb2 import PushStreamsRequest, PushStreamsResponse
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.loki.decoding import decode
from millstream_server.logs.ingestion.loki.pieces import records_of
from millstream_server.logs.ingestion.loki.push import PushStream
from millstream_server.logs.ingestion.writer import LineSource, LineStore, LineTarget, LineWriter
from millstream_server.logs.line.fine_time import NANOS_PER_MS
from millstream_server.logs.line.streams import PushedStream
from millstream_server.runtime.rpc.account import BYTES_IN
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice
from millstream_server.runtime.web.converter import ThreadedConverter

# The caller may write to the topic, so a denial concerns its creation.
_MISSING_TOPIC = (Reason.UNKNOWN_TOPIC, Reason.PERMISSION_DENIED)


async def store_push(
    request: PushStreamsRequest,
    topic: str,
    caller: Caller,
    store: LineStore,
    decoder: ThreadedConverter,
) -> PushStreamsResponse:
    """Serve `PushStreams`. Raises ServiceError."""
    body = request.body
    encoding = request.content_encoding
    check_topic_name(topic)
    push = await decoder.request(
        partial(decode, is_json=request.is_json, encoding=encoding),
        body,
        slow=bool(encoding) or not request.is_json,
    )
    # The call holds the body three times: encoded, parsed, and as bytes.
    with store.writer(caller, 3 * len(body) + push.memory_bytes) as writer:
        # The table of calls has charged only the compressed size.
        caller.account.charge(BYTES_IN, max(0, push.body_bytes - len(body)))
        line_count = sum([await _write(writer, topic, stream) for stream in push.streams])
        try:
            await writer.finish()
        except ServiceError as error:
            if error is not writer.first_error:  # The response counts rejected lines.
                raise
    topic_problem = writer.first_error.message if writer.first_error else ""
    return PushStreamsResponse(
        stored=line_count - writer.rejected,
        rejected=push.rejected + writer.rejected,
        first_error=push.first_problem or topic_problem,
    )


async def _write(writer: LineWriter, topic: str, stream: PushStream) -> int:
    """Add the lines of a stream, and return their number. Each piece counts as a line."""
    # The labels select the partition. They are not stored as a key, because the headers have them.
    target = await writer.target(LineSource.of(topic, repr(sorted(stream.labels)).encode(), {}))
    if isinstance(target, ServiceError):
        if target.reason not in _MISSING_TOPIC:
            raise target
        hint = f"create the topic with 'millstream topic create {topic}'"
        raise ServiceError(Reason.UNAVAILABLE, f"{target.message}; {hint}")
    pushed = PushedStream(dict(stream.labels))
    line_count = 0
    for entry in stream.entries:
        timestamp_ms = entry.time_ns // NANOS_PER_MS
        for source, line in records_of(entry, pushed, topic, target.settings.max_message_bytes):
            await writer.add(
                LineTarget(source, target.partition, target.settings), line, timestamp_ms
            )
            line_count += 1
            if time_is_up():
                await yield_time_slice()
    return line_count
