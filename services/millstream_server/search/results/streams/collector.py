"""Collects the streams of one scan. No I/O.

A scan reduces each stream to the *items* that the caller asks for, such as the names of its labels.
A label with very many values therefore does not prevent a list of the names, or of another label's
values.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import cache
from hashlib import blake2b
from typing import NamedTuple

import numpy as np
from msgspec import json

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.loki.streams import TOPIC, stream_labels
from millstream_server.sealing.columns.schema import STANDARD_FIELDS
from millstream_server.sealing.columns.streams.counts import StreamCount, count_streams
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.scan.collectors import LineCollector
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.term import Term

# A scan cannot stop within a portion, so these limits keep each one short.
_PORTION_LINES = 32_768
_PARSED_LINES_MAX = 1024
# A scan stops at this size of its items, because the broker decodes them on its event loop.
_CHARACTERS_MAX = 512 * 1024


class _NewStreams(NamedTuple):
    """The items that a scan has not seen before, and the number and size of all the lines."""

    items: set[str]
    #: The size of the lines for each item, whether it is new or not.
    item_bytes: Counter[str]
    lines: int
    size_bytes: int

    @property
    def fits(self) -> bool:
        """True if a response has space for the items."""
        return sum(map(len, self.items)) <= _CHARACTERS_MAX


class StreamCollector(LineCollector):
    """Takes whole streams if labels alone decide whether a line matches, and otherwise lines."""

    def __init__(self, request: pb.SearchSpanRequest, term: Term | None) -> None:
        super().__init__(term)
        assert isinstance(term, Pipeline)
        self._item = request.streams.item
        self._label = request.streams.label
        self._kept_labels = frozenset(request.streams.kept_labels)
        self._with_item_bytes = request.streams.with_item_bytes
        self._topic = {TOPIC: request.topic}
        self._selector = [(each.name, cache(acceptor_for(each))) for each in term.query.matchers]
        self._item_bytes: Counter[str] = Counter()
        self._characters = 0
        self._lines = 0
        self._size_bytes = 0
        if not term.query.stages:
            self.stream_sink = self._try_add

    def add_rows(self, rows: SelectedRows) -> int:
        """Take the nearest portion of the rows that match. A portion may have a stream for each
        line, so it is halved until its items fit into a response."""
        portion = rows.nearest(_PORTION_LINES)
        while True:
            streams, left = count_streams(
                portion.table(STANDARD_FIELDS),
                portion.origins,
                portion.value_sizes,
                np.ones(len(portion), bool),
            )
            if left.sum() <= _PARSED_LINES_MAX:
                streams += (_stream_of(portion, index) for index in portion.one_by_one(left))
                new = self._new_in(streams)
                if new.fits or len(portion) == 1:
                    self._keep(new)
                    return len(portion)
            portion = portion.nearest(len(portion) // 2)

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the items into a response."""
        if self._lines:
            items = sorted(self._item_bytes)
            response.streams.items.extend(items)
            if self._with_item_bytes:
                response.streams.item_bytes.extend(map(self._item_bytes.__getitem__, items))
            response.streams.lines = self._lines
            response.streams.size_bytes = self._size_bytes

    def _try_add(self, streams: Iterable[StreamCount]) -> bool:
        new = self._new_in(streams)
        if new.fits:
            self._keep(new)
        return new.fits

    def _new_in(self, streams: Iterable[StreamCount]) -> _NewStreams:
        item_bytes: Counter[str] = Counter()
        lines = 0
        size_bytes = 0
        for stream in streams:
            labels = stream.labels | self._topic
            if all(accepts(labels.get(name, "")) for name, accepts in self._selector):
                for item in self._items_of(labels):
                    item_bytes[item] += stream.size_bytes
                lines += stream.lines
                size_bytes += stream.size_bytes
        items = {item for item in item_bytes if item not in self._item_bytes}
        return _NewStreams(items, item_bytes, lines, size_bytes)

    def _items_of(self, labels: Mapping[str, str]) -> Iterable[str]:
        if self._kept_labels:
            labels = {name: labels[name] for name in labels if name in self._kept_labels}
        if self._item == pb.STREAM_ITEM_LABEL_NAME:
            return labels
        if self._item == pb.STREAM_ITEM_LABEL_PAIR:
            return map("=".join, labels.items())
        if self._item == pb.STREAM_ITEM_LABEL_VALUE:
            return [labels[self._label]] if self._label in labels else []
        encoded = json.encode(labels, order="sorted")
        if self._item == pb.STREAM_ITEM_SERIES:
            return [encoded.decode()]
        return [blake2b(encoded, digest_size=8).hexdigest()]

    def _keep(self, new: _NewStreams) -> None:
        self._item_bytes.update(new.item_bytes)
        self._lines += new.lines
        self._size_bytes += new.size_bytes
        self._characters += sum(map(len, new.items))
        self.is_full = self._characters >= _CHARACTERS_MAX


def _stream_of(rows: SelectedRows, index: int) -> StreamCount:
    """Parse a record whose labels no column knows."""
    _, _, key, value, headers = rows.record(index)
    line = ParsedLine("", key, value, headers, rows.context.parsers, rows.is_decoded(index))
    _, _, _, written, _ = rows.written_record(index)
    return StreamCount(stream_labels(line), 1, len(written or b""))
