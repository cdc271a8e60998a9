"""Collects the streams of one scan. No I/O.

A scan reduces each stream to the *items* that the caller asks for, such as the names of its labels.
A label with very many values therefore does not prevent a list of the names, or of another label's
values.
"""

from collections.abc import Iterable, Mapping
from functools import cache
from hashlib import blake2b
from typing import NamedTuple

from msgspec import json

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import ParsedLine
from millstream_server.logs.line.streams import TOPIC, stream_labels
from millstream_server.sealing.columns.streams.counts import StreamCount, streams_in
from millstream_server.search.language.terms import Term
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.scan.collectors import LineCollector
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.storage.batches.kafka_records import Fields

# A portion may have a stream for each line, and their items must fit into a response.
_PORTION_LINES = 4096
_PORTION_BYTES = 512 * 1024
# A scan stops at this size of its items, because the broker decodes them on its event loop.
_CHARACTERS_MAX = 512 * 1024


class _NewStreams(NamedTuple):
    """The items that a scan has not seen before, and the number and size of all the lines."""

    items: set[str]
    lines: int
    size_bytes: int


class StreamCollector(LineCollector):
    """Takes whole streams if labels alone decide whether a line matches, and otherwise lines."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        assert isinstance(term, Pipeline)
        self._item = request.streams.item
        self._label = request.streams.label
        self._topic = {TOPIC: request.topic}
        self._selector = [(each.name, cache(acceptor_for(each))) for each in term.query.matchers]
        self._items: set[str] = set()
        self._characters = 0
        self._lines = 0
        self._size_bytes = 0
        if not term.query.stages:
            self.stream_sink = self._try_add

    def add_rows(self, rows: SelectedRows) -> int:
        """Take the nearest portion of the rows that match."""
        part = rows.nearest(_PORTION_LINES)
        raw = part.lines.raw
        sizes = raw.sizes + raw.headers.sizes(0)
        totals = (sizes[::-1] if rows.context.backwards else sizes).cumsum()
        part = part.nearest(1 + int(totals.searchsorted(_PORTION_BYTES)))
        streams, left = streams_in(part.lines)
        records = map(part.record, part.one_by_one(left))
        self._keep(self._new_in([*streams, *map(_stream_of, records)]))
        return len(part)

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the items into a response."""
        if self._lines:
            response.streams.items.extend(sorted(self._items))
            response.streams.lines = self._lines
            response.streams.size_bytes = self._size_bytes

    def _try_add(self, streams: Iterable[StreamCount], records: Iterable[Fields]) -> bool:
        new = self._new_in([*streams, *map(_stream_of, records)])
        fits = sum(map(len, new.items)) <= _CHARACTERS_MAX
        if fits:
            self._keep(new)
        return fits

    def _new_in(self, streams: Iterable[StreamCount]) -> _NewStreams:
        items: set[str] = set()
        lines = 0
        size_bytes = 0
        for stream in streams:
            labels = stream.labels | self._topic
            if all(accepts(labels.get(name, "")) for name, accepts in self._selector):
                items.update(self._items_of(labels))
                lines += stream.lines
                size_bytes += stream.size_bytes
        return _NewStreams(items - self._items, lines, size_bytes)

    def _items_of(self, labels: Mapping[str, str]) -> Iterable[str]:
        if self._item == pb.STREAM_ITEM_LABEL_NAME:
            return labels
        if self._item == pb.STREAM_ITEM_LABEL_VALUE:
            return [labels[self._label]] if self._label in labels else []
        encoded = json.encode(labels, order="sorted")
        if self._item == pb.STREAM_ITEM_SERIES:
            return [encoded.decode()]
        return [blake2b(encoded, digest_size=8).hexdigest()]

    def _keep(self, new: _NewStreams) -> None:
        self._items.update(new.items)
        self._lines += new.lines
        self._size_bytes += new.size_bytes
        self._characters += sum(map(len, new.items))
        self.is_full = self._characters >= _CHARACTERS_MAX


def _stream_of(fields: Fields) -> StreamCount:
    """Parse a record whose labels no column knows."""
    _, _, key, value, headers = fields
    return StreamCount(stream_labels(ParsedLine("", key, value, headers)), 1, len(value or b""))
