"""Collects the streams of one scan. No I/O."""

from collections.abc import Iterable
from functools import cache
from itertools import compress

from msgspec import msgpack

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Line
from millstream_server.logs.line.streams import TOPIC, stream_labels
from millstream_server.sealing.columns.extraction import Lines
from millstream_server.sealing.columns.streams.counts import StreamCount, streams_in
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.streams.listing import Listed, Listing
from millstream_server.search.scan.compiled import compiled
from millstream_server.storage.batches.kafka_records import Fields

# Lines are decoded together in blocks of up to these sizes.
_BLOCK_LINES = 1024
_BLOCK_BYTES = 256 * 1024
# A scan stops at this size of its items, because the broker decodes them on its event loop.
_CHARACTERS_MAX = 512 * 1024


def stream_of(fields: Fields) -> StreamCount:
    """Parse a record whose labels no column knows."""
    return StreamCount(stream_labels(Line("", *fields[2:])), 1, len(fields[3] or b""))


class StreamCollector:
    """A ``Collector`` that also accepts whole streams."""

    needs_lines = False

    def __init__(self, request: pb.SearchSpanRequest) -> None:
        pipeline = compiled(request.query)[0]
        assert isinstance(pipeline, Pipeline)
        query = pipeline.query
        self._listing = msgpack.decode(request.streams, type=Listing)
        self._topic = {TOPIC: request.topic}
        self._selector = [(each.name, cache(acceptor_for(each))) for each in query.matchers]
        self._block: list[Fields] = []
        self._items: set[str] = set()
        self._block_bytes = self._characters = self._lines = self._size_bytes = 0
        #: True if labels alone decide whether a line matches.
        self.selects_streams = not query.stages
        self.is_full = False

    def add(
        self, sort_ms: int, time_ms: int, offset: int, epoch: int, fields: Fields, line: Line | None
    ) -> None:
        """Take a record that matches."""
        self._block.append(fields)
        self._block_bytes += len(fields[3] or b"")
        for name, value in fields[4]:
            self._block_bytes += len(name) + len(value or b"")
        if len(self._block) >= _BLOCK_LINES or self._block_bytes >= _BLOCK_BYTES:
            self._add_block()

    def try_add(self, streams: Iterable[StreamCount]) -> bool:
        """Take the streams that match. Returns False, and takes none, if they are too many."""
        new = self._new_in(streams)
        if fits := sum(map(len, new.items)) <= _CHARACTERS_MAX:
            self._keep(new)
        return fits

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the items into a response."""
        self._add_block()
        if self._lines:
            listed = Listed(sorted(self._items), self._lines, self._size_bytes)
            response.streams = msgpack.encode(listed)

    def _add_block(self) -> None:
        block, self._block, self._block_bytes = self._block, [], 0
        if block:
            values, headers = [each[3] for each in block], [each[4] for each in block]
            streams, left = streams_in(Lines(values, headers if any(headers) else None))
            self._keep(self._new_in([*streams, *map(stream_of, compress(block, left))]))

    def _new_in(self, streams: Iterable[StreamCount]) -> Listed:
        items, lines, size_bytes = set[str](), 0, 0
        for stream in streams:
            labels = stream.labels | self._topic
            if all(accepts(labels.get(name, "")) for name, accepts in self._selector):
                items.update(self._listing.items_of(labels))
                lines += stream.lines
                size_bytes += stream.size_bytes
        return Listed(list(items - self._items), lines, size_bytes)

    def _keep(self, new: Listed) -> None:
        self._items.update(new.items)
        self._lines += new.lines
        self._size_bytes += new.size_bytes
        self._characters += sum(map(len, new.items))
        self.is_full = self._characters >= _CHARACTERS_MAX
