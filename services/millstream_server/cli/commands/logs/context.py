"""Reads the records around hits, for ``--context``."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from operator import attrgetter
from time import monotonic

from millstream import (
    Consumer,
    ConsumerRecord,
    MillstreamError,
    SearchHit,
    TimedOutError,
    TopicPartition,
)
from millstream.shared.tooling.consumers import raise_storage_errors
from millstream.shared.tooling.hits import attach_line
from millstream_server.cli.admin.record_decoder import RecordDecoder
from millstream_server.cli.commands.logs.hit_writers import Group
from millstream_server.cli.commands.logs.session import SearchSession
from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine

_POLL_MS = 100
_GROUPS_PER_WRITE = 200
# The consumer reads ahead after each seek, and most of that data is not needed.
_SETTINGS = {"auto.offset.reset": "earliest", "max.partition.fetch.bytes": 32 * 1024}
# It is cheaper to skip this many records than to seek.
_SKIPPED_MAX = 300


@dataclass
class ContextWindow:
    """A range of offsets around one or more hits of a partition."""

    partition: TopicPartition
    start: int
    # Exclusive.
    end: int
    hits: list[SearchHit]
    # The index of its first hit in the result of the search.
    rank: int


def windows_around(hits: Sequence[SearchHit], distance: int) -> list[ContextWindow]:
    """Return the offsets within ``distance`` of the hits. Windows that overlap or touch are merged.
    They are sorted by their first hit."""
    windows: list[ContextWindow] = []
    for rank, hit in sorted(enumerate(hits), key=lambda ranked: ranked[1][:3]):
        partition = TopicPartition(hit.topic, hit.partition)
        start, end = max(0, hit.offset - distance), hit.offset + distance + 1
        if not windows or windows[-1].partition != partition or windows[-1].end < start:
            windows.append(ContextWindow(partition, start, end, [], rank))
        window = windows[-1]
        window.end, window.rank = end, min(window.rank, rank)
        window.hits.append(hit)
    return sorted(windows, key=attrgetter("rank"))


def groups_around(
    session: SearchSession, hits: Sequence[SearchHit], distance: int, *, newest_first: bool
) -> Iterator[list[Group]]:
    """Yield the hits with their neighbors, several groups at a time. If the neighbors cannot be
    read, the session reports that, and the group has only its hits."""
    windows = windows_around(hits, distance)
    # A consumer group from the user's settings must not get commits from this consumer.
    with (
        session.invocation.without_commits().consumer(_SETTINGS) as consumer,
        RecordDecoder(session.invocation.admin, session.screen.warn) as decoder,
    ):
        # An outage of the archive must not hold back the hits.
        raise_storage_errors(consumer)
        reader = _ContextReader(session, consumer, decoder)
        for first in range(0, len(windows), _GROUPS_PER_WRITE):
            some = windows[first : first + _GROUPS_PER_WRITE]
            by_position = sorted(some, key=attrgetter("partition", "start"))
            groups = {window.rank: reader.group(window) for window in by_position}
            yield [groups[window.rank][:: -1 if newest_first else 1] for window in some]


def interpreted(record: SearchHit) -> SearchHit:
    """Give a record from a consumer its core fields, with the code that brokers use for hits."""
    if record.is_event:
        return record
    line = ParsedLine(record.topic, record.key, record.value, record.headers)
    return attach_line(record, interpret(line, record.timestamp_ms))


class _ContextReader:
    """Reads windows with one consumer."""

    def __init__(self, session: SearchSession, consumer: Consumer, decoder: RecordDecoder) -> None:
        self._decoder = decoder
        self._session = session
        self._consumer = consumer
        self._partition: TopicPartition | None = None
        # The offsets of the current partition that exist, and the next offset to read.
        self._offsets = range(0)
        self._position: int | None = None
        self._failed: set[TopicPartition] = set()

    def group(self, window: ContextWindow) -> Group:
        """Return the records of a window, in the order of their offsets."""
        records = {hit.offset: (hit, True) for hit in window.hits}
        try:
            for record in () if window.partition in self._failed else self._read(window):
                if record.offset not in records:
                    records[record.offset] = self._as_hit(record, window.hits), False
        except MillstreamError as error:
            self._failed.add(window.partition)
            topic, number = window.partition
            self._session.report_missing(
                f"the context in {topic}:{number} could not be read: {error.message or error.code}"
            )
        return [records[offset] for offset in sorted(records)]

    def _as_hit(self, record: ConsumerRecord, hits: Sequence[SearchHit]) -> SearchHit:
        hit = SearchHit(*record)
        hit.decoded_key, hit.decoded_value = self._decoder.record(hit.key, hit.value, hit.headers)
        # An event without a schema shows that the topic has search.mode=events.
        hit.is_event = any(each.is_event and not each.decoded_value for each in hits) or bool(
            hit.decoded_value and hit.decoded_value.text is not None
        )
        return interpreted(hit)

    def _read(self, window: ContextWindow) -> Iterator[ConsumerRecord]:
        consumer, partition = self._consumer, window.partition
        if partition != self._partition:
            self._offsets = range(
                consumer.beginning_offsets([partition])[partition],
                consumer.end_offsets([partition])[partition],
            )
            consumer.assign([partition])
            self._partition, self._position = partition, None
        start, end = max(window.start, self._offsets.start), min(window.end, self._offsets.stop)
        if self._position is None or not 0 <= start - self._position <= _SKIPPED_MAX:
            consumer.seek(partition, start)
            self._position = start
        timeout_s = self._session.invocation.timeout_s
        deadline_s = monotonic() + timeout_s
        while self._position < end:
            found = consumer.getmany(timeout_ms=_POLL_MS, max_records=end - self._position)
            if records := found.get(partition):
                yield from (record for record in records if start <= record.offset < end)
                self._position, deadline_s = records[-1].offset + 1, monotonic() + timeout_s
            elif monotonic() > deadline_s:
                raise TimedOutError(f"no record arrived for {timeout_s:g} s")
            else:  # Compaction may have removed the remaining records.
                self._position = consumer.position(partition)
