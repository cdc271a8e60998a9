"""Reads the records of a scan from framed batches, as a segment stores them. No I/O."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import repeat
from typing import TYPE_CHECKING

from millstream.record import BatchHeader
from millstream_server.search.scan.batches.frames import Frames
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.prefilter.candidates import BatchRecords, batch_records
from millstream_server.search.scan.source import Block, Candidate, Decode, OnUndecodable, Selection
from millstream_server.storage.batches.aborted_batches import AbortedBatches, AbortedRange
from millstream_server.storage.batches.kafka_batches import RECORDS_AT
from millstream_server.storage.batches.kafka_records import Fields
from millstream_server.storage.batches.payloads import uncompressed
from millstream_server.storage.batches.timestamp_types import has_append_time

if TYPE_CHECKING:
    from millstream_server.search.scan.column_block import ColumnBlock

# The prefilter passes over its data several times, so that data should fit in the cache.
_GROUP_BYTES = 1024 * 1024


class BatchSource:
    """A ``RecordSource`` whose blocks are batches. It hides markers and aborted batches."""

    def __init__(
        self, data: bytes, *, log_append_time: bool = False, aborted: Sequence[AbortedRange] = ()
    ) -> None:
        """``log_append_time`` is the topic's original timestamp type. Raises CorruptBatchError."""
        self._frames = Frames(data)
        self._compressed = set(self._frames.compressed)
        self._log_append_time = log_append_time
        self._aborted = AbortedBatches(aborted) if aborted else None
        self.block_count = len(self._frames.ends)
        # The index and the records of the batch that was decoded last.
        self._current: tuple[int, BatchRecords] | None = None

    def offsets(self, indexes: range) -> range:
        """Return the offsets of some batches."""
        header = self._frames.header
        return range(header(indexes[0]).base_offset, header(indexes[-1]).next_offset)

    def size_bytes(self, indexes: range) -> int:
        """Return the size of some batches, with their frames."""
        ends = self._frames.ends
        return ends[indexes[-1]] - (ends[indexes.start - 1] if indexes.start else 0)

    def blocks(self, selection: Selection) -> Iterator[tuple[int, Decode]]:
        """Yield the batches that are compressed, or in which literals occur."""
        header = self._frames.header
        decode = self._decode
        for group in self._frames.groups(_GROUP_BYTES)[:: -1 if selection.backwards else 1]:
            self._frames.verify(group)
            for index, positions in self._batches(group, selection):
                yield index, partial(decode, index, header(index), positions, selection)

    def column_blocks(
        self, selection: Selection, topic: str, names: Sequence[str], on_undecodable: OnUndecodable
    ) -> Iterator[tuple[int, "ColumnBlock"]]:
        """Decode the selected records, and extract their columns."""
        # A worker that only searches need not load numpy.
        from millstream_server.search.scan.batches.column_blocks import decoded_blocks

        return decoded_blocks(self, selection, topic, names, on_undecodable)

    def bound_ms(
        self, indexes: range, offsets: range, *, backwards: bool, is_late: Callable[[], bool]
    ) -> int | None:
        """Return the first timestamp of some batches. Their headers have only upper bounds, so a
        lower bound needs the records."""
        first = max if backwards else min
        times_ms = []
        for index in indexes:
            header = self._frames.header(index)
            records = None
            if self._current is not None and self._current[0] == index:
                records = self._current[1]
            elif is_late():
                return None
            if not self._has_lines(header):
                continue
            by_append = has_append_time(header, self._log_append_time)
            newest_ms = header.append_timestamp_ms if by_append else header.max_timestamp_ms
            if by_append or (backwards and not records):
                times_ms.append(newest_ms)
                continue
            try:
                if records is None:
                    payload = uncompressed(self._frames.batch(index), header)
                    records = batch_records(memoryview(payload), header)
                deltas_ms = records.time_deltas_ms(offsets)
                if deltas_ms:
                    times_ms.append(min(newest_ms, header.base_timestamp_ms + first(deltas_ms)))
            except ValueError:  # The scan of this batch will report the error.
                return None
        return first(times_ms, default=None)

    def has_known_match(self, selection: Selection) -> bool:
        """Return False, because a batch has no description of its lines."""
        return False

    def _batches(
        self, group: range, selection: Selection
    ) -> Iterable[tuple[int, list[int] | None]]:
        """Return the batches of a group that may have hits. For an uncompressed batch, also return
        the positions of literals in the chunk, unless any of its records may match."""
        frames = self._frames
        compressed = self._compressed
        start = frames.starts[group[0]]
        end = frames.ends[group[-1]]
        positions = None
        if not compressed.issuperset(group):
            positions = compiled(selection.filter).prefilter.positions_in(frames.view[start:end])
        if positions is None:
            return zip(reversed(group) if selection.backwards else group, repeat(None))
        found: dict[int, list[int]] = {index: [] for index in compressed.intersection(group)}
        for position in positions:
            index = bisect_right(frames.ends, start + position)
            found.setdefault(index, []).append(start + position)
        return sorted(found.items(), reverse=selection.backwards)

    def _decode(
        self, index: int, header: BatchHeader, positions: list[int] | None, selection: Selection
    ) -> Block | None:
        by_append = has_append_time(header, self._log_append_time)
        newest_ms = header.append_timestamp_ms if by_append else header.max_timestamp_ms
        if newest_ms < selection.times_ms.start or not self._has_lines(header):
            return None
        frames = self._frames
        if header.codec:
            payload = memoryview(uncompressed(frames.batch(index), header))
            positions = compiled(selection.filter).prefilter.positions_in(payload)
        else:
            start = frames.starts[index] + header.payload_start
            start += RECORDS_AT if header.is_kafka else 0
            payload = frames.view[start : frames.ends[index]]
            positions = positions and [found - start for found in positions if found >= start]
        if positions == []:
            return None
        records = batch_records(payload, header)
        self._current = index, records
        found = records.candidates(selection.offsets, positions, backwards=selection.backwards)
        return Block(header.record_count, _placed(found, header, selection.offsets, by_append))

    def _has_lines(self, header: BatchHeader) -> bool:
        if header.is_control or not header.record_count:
            return False
        return self._aborted is None or self._aborted.transaction_of(header) is None


def _placed(
    records: Iterator[Fields], header: BatchHeader, offsets: range, by_append: bool
) -> Iterator[Candidate]:
    """Resolve the deltas of a batch's records. No record sorts after the header's timestamp."""
    base_offset = header.base_offset
    base_ms = header.base_timestamp_ms
    epoch = header.leader_epoch
    newest_ms = header.append_timestamp_ms if by_append else header.max_timestamp_ms
    for fields in records:
        offset = base_offset + fields[1]
        if offset in offsets:
            time_ms = newest_ms if by_append else base_ms + fields[0]
            yield time_ms if time_ms < newest_ms else newest_ms, time_ms, offset, epoch, fields
