"""Reads the records of a scan from framed batches, as a segment stores them. No I/O.

A part is the batches that begin in one *stretch* of the segment file, such as its first 2 MiB.
Appends do not move a stretch, so successive searches of a growing segment decode only its last
part again. A cached block serves a part only if it was decoded from the same bytes, which the
source has just read and verified. A truncation, an erasure or a recreated topic therefore cannot
leave a stale block.

Decoding is the larger cost of a search for a rare word. So the prefilter first looks at the bytes
of a part that is not cached, and only the batches with a literal are decoded.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cache

import numpy as np

from millstream.record import BatchHeader
from millstream_server.logs.columns.cells import Mask
from millstream_server.sealing.format.manifest import UndecodableBatch
from millstream_server.sealing.rows.decoding import DecodedBatch, decode_batch
from millstream_server.search.scan.batches.block import BatchBlock, BatchColumns
from millstream_server.search.scan.batches.frames import Frames
from millstream_server.search.scan.batches.literal_places import records_at
from millstream_server.search.scan.block_cache import BlockCache, BlockMemory
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.scan.record_block import within
from millstream_server.search.scan.source import Selection, SourceStep
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.aborted_batches import AbortedBatches, AbortedRange
from millstream_server.storage.batches.payloads import times_of, uncompressed
from millstream_server.storage.batches.timestamp_types import has_append_time

# Each block has a fixed cost, but the last one is decoded and parsed again after every append.
_STRETCH_BYTES = 2 * 1024 * 1024
# Compressed batches, and those below this average size, take longer to decode for their bytes.
# Their stretches are shorter by this factor.
_SMALL_BATCH_BYTES = 1024
_SLOW_BATCHES_FACTOR = 8
# A part that decompresses to more becomes several blocks, which are not cached.
_BLOCK_BYTES_MAX = 8 * 1024 * 1024
# With more literals, the filter needs the bulk parser. The whole part is then decoded and cached,
# and so are the next few parts, without a look at their bytes.
_SPARSE_LITERALS_MAX = 128
_UNSCREENED_PARTS = 3

#: For each batch with literals, their positions in it. A compressed batch has no positions.
_Literals = dict[int, list[int]]


class _DecodedBatches(BlockMemory):
    """The result of decoding some batches."""

    def __init__(
        self, columns: BatchColumns | None, undecodable: Sequence[UndecodableBatch]
    ) -> None:
        super().__init__()
        self.columns = columns
        self.undecodable = undecodable
        self.column_bytes = 0 if columns is None else columns.size_bytes
        self._data = b""
        self._starts: Sequence[int] = ()

    def note_frames(self, data: bytes, starts: Sequence[int]) -> None:
        """Keep the frames of the batches, and the position of each in the segment."""
        self._data = data
        self._starts = starts
        self.column_bytes += len(data)

    def includes(self, position: int, data: memoryview) -> bool:
        """True if the batches included these frames at this position of the segment."""
        index = bisect_left(self._starts, position)
        if index == len(self._starts) or self._starts[index] != position:
            return False
        return self._data.startswith(data, position - self._starts[0])


class BatchSource:
    """A ``RecordSource`` that hides markers and aborted batches."""

    def __init__(
        self,
        data: bytes,
        *,
        log_append_time: bool = False,
        aborted: Sequence[AbortedRange] = (),
        blocks: BlockCache | None = None,
        segment_id: Hashable = None,
        position: int = 0,
    ) -> None:
        """``log_append_time`` is the topic's original timestamp type. The segments that share a
        cache need ids that differ between topics, and the ``position`` of the data within them.
        Raises CorruptBatchError."""
        self._frames = frames = Frames(data)
        self._header = cache(frames.header)
        self._compressed = set(frames.compressed)
        self._log_append_time = log_append_time
        self._aborted = AbortedBatches(aborted) if aborted else None
        self._cache = BlockCache() if blocks is None else blocks
        self._position = position
        self._stretch_bytes = _STRETCH_BYTES
        if frames.compressed or len(data) < _SMALL_BATCH_BYTES * len(frames.ends):
            self._stretch_bytes //= _SLOW_BATCHES_FACTOR
        transactions = [(one.producer_id, one.first_offset, one.marker_offset) for one in aborted]
        self._key = segment_id, self._stretch_bytes, log_append_time, tuple(transactions)
        # The batches of each part.
        self._parts = frames.groups(position, self._stretch_bytes)
        self.part_count = len(self._parts)
        self._batch_bounds_ms: dict[tuple[int, bool], int] = {}
        self._last_step: SourceStep | None = None

    def offsets(self, parts: range) -> range:
        """Return the offsets of some parts."""
        return self._offsets_of(self._batches_of(parts))

    def size_bytes(self, parts: range, offsets: range | None = None) -> int:
        """Return the size of the batches of some parts, with their frames."""
        batches = self._batches_of(parts)
        if offsets is not None:
            batches = self._overlapping(batches, offsets)
        return len(self._frames.span(batches)) if batches else 0

    def steps(self, selection: Selection) -> Iterator[SourceStep]:
        """Yield one or more steps for each part."""
        prefilter = compiled(selection.filter).prefilter
        unscreened_left = 0
        for part in self._parts[:: -1 if selection.backwards else 1]:
            self._frames.verify(part)
            cached = self._cached(part)
            if cached is not None:
                yield self._step(part, cached)
                continue
            literals = None
            if unscreened_left:
                unscreened_left -= 1
            elif prefilter.sets:
                literals = self._literals_in(part, prefilter)
                unscreened_left = _UNSCREENED_PARTS if literals is None else 0
            batches = part if literals is None else literals
            if any(self._newest_ms(index) >= selection.times_ms.start for index in batches):
                yield from self._decoded(part, literals, backwards=selection.backwards)
            else:
                yield self._step(part, _DecodedBatches(None, ()))

    def bound_ms(
        self, parts: range, offsets: range, *, backwards: bool, is_late: Callable[[], bool]
    ) -> int | None:
        """Return the first timestamp of some parts. The headers of batches have only upper bounds,
        so a lower bound needs the records."""
        times_ms: list[int] = []
        decoded = range(0)
        step = self._last_step
        if step is not None and step.block is not None:
            decoded = step.offsets
            is_wanted = within(step.block.offsets, offsets) & within(step.block.offsets, decoded)
            if is_wanted.any():
                sort_ms = step.block.sort_ms[is_wanted]
                times_ms += int(sort_ms.min()), int(sort_ms.max())
        for index in self._overlapping(self._batches_of(parts), offsets):
            header = self._header(index)
            if header.base_offset in decoded or not self._has_lines(header):
                continue
            if (index, backwards) not in self._batch_bounds_ms and is_late():
                return None
            try:
                times_ms.append(self._batch_bound_ms(index, backwards=backwards))
            except ValueError:  # The scan of this batch will report the error.
                return None
        return (max if backwards else min)(times_ms, default=None)

    def begins_after(self, time_ms: int, offsets: range) -> bool:
        """True if the records of the first batch all sort at or after this time."""
        try:
            has_lines = self._has_lines(self._header(0))
            return has_lines and self._batch_bound_ms(0, backwards=False) >= time_ms
        except ValueError:  # The scan of this batch reports the error.
            return False

    def has_known_match(self, selection: Selection) -> bool:
        """Return False, because a batch has no description of its lines."""
        return False

    def _literals_in(self, part: range, prefilter: Prefilter) -> _Literals | None:
        """Return the batches of a part that may have matches, or None if they have many."""
        frames = self._frames
        compressed = self._compressed.intersection(part)
        found: _Literals = {}
        literal_count = 0
        if len(compressed) < len(part):
            span = frames.span(part)
            positions = prefilter.positions_in(frames.view[span.start : span.stop])
            if positions is None or len(positions) > _SPARSE_LITERALS_MAX:
                return None
            for position in positions:
                index = bisect_right(frames.ends, span.start + position)
                found.setdefault(index, []).append(span.start + position - frames.starts[index])
        for index in compressed:
            header = self._header(index)
            try:
                positions = prefilter.positions_in(uncompressed(frames.batch(index), header))
            except ValueError:  # Decoding will meet the same error, and report it.
                return None
            literal_count += header.record_count if positions is None else len(positions)
            if literal_count > _SPARSE_LITERALS_MAX:
                return None
            if positions != []:
                found[index] = []
        return found

    def _decoded(
        self, part: range, literals: _Literals | None, *, backwards: bool
    ) -> Iterator[SourceStep]:
        """Decode the batches of a part that have literals. If these are all, cache the result."""
        batches = part if literals is None else sorted(literals)
        rest = part
        decoded: dict[int, DecodedBatch] = {}
        undecodable: list[UndecodableBatch] = []
        size_bytes = 0
        for index in batches[:: -1 if backwards else 1]:
            if size_bytes >= _BLOCK_BYTES_MAX:
                border = index + 1 if backwards else index
                lower = range(rest.start, border)
                upper = range(border, rest.stop)
                rest = lower if backwards else upper
                yield self._step(upper if backwards else lower, self._joined(decoded, undecodable))
                decoded = {}
                undecodable = []
                size_bytes = 0
            header = self._header(index)
            if not self._has_lines(header):
                continue
            try:
                decoded[index] = decode_batch(self._frames.batch(index), header)
                size_bytes += decoded[index].size_bytes
            except ValueError as error:
                offsets = header.base_offset, header.next_offset
                undecodable.append(UndecodableBatch(*offsets, self._newest_ms(index), str(error)))
        joined = self._joined(decoded, undecodable)
        candidates = None if literals is None else self._candidates(decoded, literals)
        decoded.clear()
        if rest == part and len(batches) == len(part):
            self._keep(part, joined)
        yield self._step(rest, joined)._replace(candidates=candidates)

    def _candidates(self, decoded: Mapping[int, DecodedBatch], literals: _Literals) -> Mask:
        """Return the rows of some decoded batches that may have a literal."""
        frames = self._frames
        rows: list[int] = []
        row_count = 0
        for index, batch in sorted(decoded.items()):
            data = frames.view[frames.starts[index] : frames.ends[index]]
            rows += map(row_count.__add__, records_at(batch, data, literals[index]))
            row_count += batch.header.record_count
        is_candidate = np.zeros(row_count, bool)
        is_candidate[rows] = True
        return is_candidate

    def _keep(self, part: range, decoded: _DecodedBatches) -> None:
        span = self._frames.span(part)
        starts = [span.start, *self._frames.ends[part.start : part.stop - 1]]
        data = self._frames.data[span.start : span.stop]
        decoded.note_frames(data, [self._position + start for start in starts])
        self._cache.put(self._keys_of(part)[0], decoded)

    def _joined(
        self, decoded: Mapping[int, DecodedBatch], undecodable: Sequence[UndecodableBatch]
    ) -> _DecodedBatches:
        batches = list(map(decoded.__getitem__, sorted(decoded)))
        columns = BatchColumns(batches, log_append_time=self._log_append_time) if batches else None
        return _DecodedBatches(columns, undecodable)

    def _step(self, batches: range, decoded: _DecodedBatches) -> SourceStep:
        self._last_step = SourceStep(
            self._offsets_of(batches),
            len(self._frames.span(batches)),
            None if decoded.columns is None else BatchBlock(decoded.columns, decoded),
            undecodable=decoded.undecodable,
        )
        return self._last_step

    def _cached(self, part: range) -> _DecodedBatches | None:
        span = self._frames.span(part)
        data = self._frames.view[span.start : span.stop]
        for key in self._keys_of(part):
            memory = self._cache.get(key)
            if isinstance(memory, _DecodedBatches) and memory.includes(
                self._position + span.start, data
            ):
                return memory
        return None

    def _keys_of(self, part: range) -> Sequence[Hashable]:
        """Return the key under which a part is cached, and another that may serve it. Two chunks
        can share a stretch, so the first part of a chunk must not replace the last of another."""
        stretch = (self._position + self._frames.span(part).start) // self._stretch_bytes
        is_first = part.start == 0
        return (self._key, stretch, is_first), (self._key, stretch, not is_first)

    def _batch_bound_ms(self, index: int, *, backwards: bool) -> int:
        """Return the first timestamp of a batch with lines. Raises ValueError."""
        bound_ms = self._batch_bounds_ms.get((index, backwards))
        if bound_ms is None:
            header = self._header(index)
            bound_ms = self._newest_ms(index)
            if not backwards and not has_append_time(header, self._log_append_time):
                deltas_ms = _time_deltas_ms(self._frames.batch(index), header)
                bound_ms = min(bound_ms, header.base_timestamp_ms + min(deltas_ms, default=0))
            self._batch_bounds_ms[index, backwards] = bound_ms
        return bound_ms

    def _newest_ms(self, index: int) -> int:
        """Return the timestamp after which no record of a batch sorts."""
        header = self._header(index)
        by_append = has_append_time(header, self._log_append_time)
        return header.append_timestamp_ms if by_append else header.max_timestamp_ms

    def _batches_of(self, parts: range) -> range:
        return range(self._parts[parts[0]].start, self._parts[parts[-1]].stop)

    def _overlapping(self, batches: range, offsets: range) -> range:
        first = bisect_right(batches, offsets.start, key=lambda at: self._header(at).next_offset)
        end = bisect_left(batches, offsets.stop, key=lambda at: self._header(at).base_offset)
        return batches[first:end]

    def _offsets_of(self, batches: range) -> range:
        return range(self._header(batches[0]).base_offset, self._header(batches[-1]).next_offset)

    def _has_lines(self, header: BatchHeader) -> bool:
        if header.is_control or not header.record_count:
            return False
        return self._aborted is None or self._aborted.transaction_of(header) is None


def _time_deltas_ms(batch: bytes, header: BatchHeader) -> Iterable[int]:
    """Return the timestamp deltas of a batch, without decoding its records. Raises ValueError."""
    payload = uncompressed(batch, header)
    if header.is_kafka:
        _, deltas_ms = kafka_records.ends_and_times(payload, header.record_count)
        return deltas_ms
    columnar_deltas_ms, _ = times_of(payload, header)
    return columnar_deltas_ms
