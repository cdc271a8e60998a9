"""Reads the records of a scan from framed batches, as a segment stores them. No I/O.

A part is the batches that begin in one *stretch* of the segment file, such as its first 4 MiB.
Appends do not move a stretch, so successive searches of a growing segment decode only the new
batches. A cached block serves a part only if its batches had the same offsets, leader epochs,
append times and checksums, which the source has just read and verified. A truncation, an erasure or
a recreated topic therefore cannot leave a stale block. Nor can an import of schemas, because a
block remembers the schemas that it lacked.

Decoding is the larger cost of a search for a rare word. So the prefilter first looks at the bytes
of a part that is not cached, and only the records with a literal are copied. The bytes of a record
with a schema do not spell its text, so a part that may have such records is always decoded whole.
The test for them is cached too, so that a worker pays for it only in its first search of a part.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from itertools import compress

from millstream.record import BatchHeader
from millstream_server.schemas.decoding.columns import COLUMN_BYTES_MAX, TooMuchTextError
from millstream_server.schemas.decoding.records import decode_record
from millstream_server.schemas.decoding.registry import NO_SCHEMAS, Schemas
from millstream_server.sealing.rows.decoding import DecodedBatch, decode_batch
from millstream_server.sealing.rows.from_batches import rows_from
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.batches.block import BatchBlock, BatchColumns
from millstream_server.search.scan.batches.few_records import (
    CopiedRecord,
    FewRecordsBlock,
    records_at,
)
from millstream_server.search.scan.batches.frames import Frames
from millstream_server.search.scan.batches.payload_layout import decode_columns
from millstream_server.search.scan.batches.pieces import steps_in_pieces
from millstream_server.search.scan.block_cache import BlockCache, BlockMemory
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.record_block import RecordBlock, within
from millstream_server.search.scan.schema_marks import (
    SchemaMarks,
    joined_marks,
    marks_in_batches,
    marks_in_payloads,
)
from millstream_server.search.scan.source import Selection, SourceStep
from millstream_server.search.scan.unreadable_rows import needs_decoded_keys
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.aborted_batches import AbortedBatches, AbortedRange
from millstream_server.storage.batches.kafka_batches import RECORDS_AT
from millstream_server.storage.batches.payloads import times_of, uncompressed
from millstream_server.storage.batches.timestamp_types import has_append_time
from millstream_server.storage.sealed.manifest import UndecodableBatch

# Each block has a fixed cost, but the last one is copied and parsed again after every append.
# This size gives blocks like the row groups of a sealed segment.
_STRETCH_BYTES = 4 * 1024 * 1024
# Compressed batches, those with schemas, and those below this average size, take longer to decode
# for their bytes. Their stretches are shorter by this factor.
_SMALL_BATCH_BYTES = 1024
_SLOW_BATCHES_FACTOR = 16
# A part that decompresses to more becomes several blocks, which are not cached.
_BLOCK_BYTES_MAX = 8 * 1024 * 1024
# With more literals, the whole part is decoded and cached, and so are the next few parts, without
# a look at their bytes.
_SPARSE_LITERALS_MAX = 1024
_UNSCREENED_PARTS = 3
# Copying more headers one by one takes longer than building the columns of the whole part.
_COPIED_HEADERS_MAX = 1024
# The prefilter passes over its data several times, so that data should fit in the cache.
_SCREENED_BYTES = 1024 * 1024
# The memory for the position and the mark of one batch.
_MARK_BYTES = 128
# The memory for the cached ``SchemaMarks`` of a part, and for each of their ids.
_SCHEMA_MARKS_BYTES = 512
_ID_BYTES = 64

#: For some batches, the positions of literals in the uncompressed payload. None is any position.
_Literals = Mapping[int, Sequence[int] | None]


class _DecodedBatches(BlockMemory):
    """The result of decoding some batches."""

    def __init__(
        self,
        columns: BatchColumns | None,
        undecodable: Sequence[UndecodableBatch],
        batch_bytes: int = 0,
    ) -> None:
        super().__init__()
        self.columns = columns
        self.undecodable = undecodable
        #: The uncompressed size of the batches.
        self.batch_bytes = batch_bytes
        self.column_bytes = 0 if columns is None else columns.size_bytes
        self._starts: Sequence[int] = ()
        self._marks: Sequence[bytes] = ()

    def note_frames(self, starts: Sequence[int], marks: Sequence[bytes]) -> None:
        """Keep the position of each batch in the segment, and its ``Frames.marks``."""
        self._starts = starts
        self._marks = marks
        self.column_bytes += _MARK_BYTES * len(marks)

    def includes(self, position: int, marks: Sequence[bytes]) -> bool:
        """True if the batches included these, from this position of the segment on."""
        index = bisect_left(self._starts, position)
        if index == len(self._starts) or self._starts[index] != position:
            return False
        return self._marks[index : index + len(marks)] == marks

    def prefix_length(self, marks: Sequence[bytes]) -> int:
        """Return the number of the batches if the given ones begin with all of them, or else 0."""
        return len(self._marks) if marks[: len(self._marks)] == self._marks else 0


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
        schemas: Schemas = NO_SCHEMAS,
    ) -> None:
        """``log_append_time`` is the topic's original timestamp type. The segments that share a
        cache need ids that differ between topics and their parsers, and the ``position`` of the
        data within them. Raises CorruptBatchError."""
        self.schemas = schemas
        self._frames = frames = Frames(data)
        self._header = cache(frames.header)
        self._compressed = set(frames.compressed)
        self.log_append_time = log_append_time
        self._aborted = AbortedBatches(aborted) if aborted else None
        self._cache = BlockCache() if blocks is None else blocks
        self._position = position
        self._stretch_bytes = _STRETCH_BYTES
        is_slow = bool(frames.compressed) or len(data) < _SMALL_BATCH_BYTES * len(frames.ends)
        if is_slow or self._begins_with_schema():
            self._stretch_bytes //= _SLOW_BATCHES_FACTOR
        transactions = [(one.producer_id, one.first_offset, one.marker_offset) for one in aborted]
        self._key = segment_id, self._stretch_bytes, log_append_time, tuple(transactions)
        # The batches of each part.
        self._parts = frames.groups(range(len(frames.ends)), position, self._stretch_bytes)
        self.part_count = len(self._parts)
        self._batch_bounds_ms: dict[tuple[int, bool], int] = {}
        self._stretch_marks: dict[int, SchemaMarks] = {}
        self._last_step: SourceStep | None = None

    def _begins_with_schema(self) -> bool:
        """True if the data is large, and its first batch may have records with schemas."""
        frames = self._frames
        if len(frames.data) <= _STRETCH_BYTES // _SLOW_BATCHES_FACTOR:
            return False
        marks = self._cache.schema_marks.get(
            ("first", self._digest(range(1))),
            lambda: _sized(marks_in_batches(frames.data, frames.starts[:1], frames.ends[:1])),
        )
        return marks.needs_decoding

    def decode_whole(self, offsets: range, bytes_max: int) -> list[DecodedBatch]:
        """Return all batches that have lines. Returns none if any is invalid, if they are too
        large, or if they do not cover the offsets. Raises CorruptBatchError."""
        indexes = range(len(self._frames.ends))
        covered = self._offsets_of(indexes) if indexes else range(0)
        if offsets.start not in covered or offsets.stop > covered.stop:
            return []
        return self._decode_all(indexes, bytes_max)

    def _decode_all(self, indexes: range, bytes_max: int) -> list[DecodedBatch]:
        """Return the batches with lines, or none if any is invalid or they are too large."""
        batches = []
        size_bytes = 0
        for index in indexes:
            if self._has_lines(self._header(index)):
                try:
                    batches.append(self._decode(index))
                except ValueError:
                    return []
                size_bytes += batches[-1].size_bytes
                if size_bytes > bytes_max:
                    return []
        return batches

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
                yield self._decoded_step(part, cached)
                continue
            literals = None
            if unscreened_left:
                unscreened_left -= 1
            elif prefilter.sets:
                literals = self._literals_in(part, selection.filter)
                unscreened_left = _UNSCREENED_PARTS if literals is None else 0
            copies_all = literals is None and self._has_few_records(part)
            if copies_all:
                literals = dict.fromkeys(part)
            batches = part if literals is None else literals
            if not any(self._newest_ms(index) >= selection.times_ms.start for index in batches):
                yield self._step(part, None)
                continue
            records = None if literals is None else self._copied(literals)
            if records is None or (copies_all and any(map(self._names_schema, records))):
                if literals is not None:
                    unscreened_left = _UNSCREENED_PARTS
                yield from self._decoded(part, selection)
            else:
                yield self._step(part, FewRecordsBlock(records) if records else None)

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

    def _literals_in(self, part: range, wanted: ScanFilter) -> _Literals | None:
        """Return the batches of a part that may have matches. Returns None if they have many, or if
        their bytes cannot tell."""
        prefilter = compiled(wanted).prefilter
        digest = self._digest(part)
        marks = self._cache.schema_marks.find(digest)
        if marks is not None and self._hides_text(marks, wanted):
            return None
        frames = self._frames
        compressed = self._compressed.intersection(part)
        found: dict[int, list[int]] = {}
        literals_left = _SPARSE_LITERALS_MAX
        for group in frames.groups(part, 0, _SCREENED_BYTES) if len(compressed) < len(part) else ():
            span = frames.span(group)
            positions = prefilter.positions_in(frames.view[span.start : span.stop], literals_left)
            if positions is None:
                return None
            literals_left -= len(positions)
            for position in positions:
                index = bisect_right(frames.ends, span.start + position)
                if index not in compressed:
                    in_payload = span.start + position - self._payload_position(index)
                    found.setdefault(index, []).append(in_payload)
        new_marks = []
        if marks is None and len(compressed) < len(part):
            new_marks.append(self._plain_marks(part))
        literals: dict[int, Sequence[int] | None] = dict(found)
        unchecked: list[tuple[BatchHeader, bytes]] = []
        unchecked_bytes = 0
        for number, index in enumerate(compressed, 1):
            header = self._header(index)
            try:
                payload = uncompressed(frames.batch(index), header)
            except ValueError:  # Decoding will meet the same error, and report it.
                return None
            positions = prefilter.positions_in(payload)
            if marks is None:
                unchecked.append((header, payload))
                unchecked_bytes += len(payload)
            if unchecked and (unchecked_bytes >= _SCREENED_BYTES or number == len(compressed)):
                new_marks.append(marks_in_payloads(unchecked))
                if new_marks[-1].needs_decoding:
                    break
                unchecked = []
                unchecked_bytes = 0
            literals_left -= header.record_count if positions is None else len(positions)
            if literals_left < 0:
                return None
            if positions != []:
                literals[index] = positions
        if marks is None:
            marks = joined_marks(new_marks)
            self._cache.schema_marks.put(digest, *_sized(marks))
        return None if self._hides_text(marks, wanted) else literals

    def _hides_text(self, marks: SchemaMarks, wanted: ScanFilter) -> bool:
        """True if the prefilter may not skip records with these marks. Looking for their schemas
        also lets the broker check whether its registry is behind."""
        if marks.key_ids and needs_decoded_keys(wanted):
            return True
        return marks.needs_decoding or any(map(self.schemas.decoder, marks.key_ids))

    def _digest(self, batches: range) -> Hashable:
        """Identify the content of some batches by their checksums."""
        return len(self._frames.span(batches)), hash(b"".join(self._frames.marks(batches)))

    def _plain_marks(self, part: range) -> SchemaMarks:
        """Examine the uncompressed batches around a part. The test has a fixed cost, so short parts
        share it."""
        frames = self._frames
        stretch = (self._position + frames.span(part).start) // _STRETCH_BYTES
        if stretch not in self._stretch_marks:
            groups = frames.groups(range(len(frames.ends)), self._position, _STRETCH_BYTES)
            group = next(group for group in groups if part.start in group)
            starts = frames.starts[group.start : group.stop]
            ends = frames.ends[group.start : group.stop]
            if self._compressed:
                is_plain = [index not in self._compressed for index in group]
                starts, ends = list(compress(starts, is_plain)), list(compress(ends, is_plain))
            self._stretch_marks[stretch] = marks_in_batches(frames.data, starts, ends)
        return self._stretch_marks[stretch]

    def _names_schema(self, record: CopiedRecord) -> bool:
        _, _, key, value, headers = record.fields
        return decode_record(key, value, headers, self.schemas) is not None

    def _payload_position(self, index: int) -> int:
        """Return the position at which the records of an uncompressed batch begin."""
        header = self._header(index)
        position = self._frames.starts[index] + header.payload_start
        return position + RECORDS_AT if header.is_kafka else position

    def _payload(self, index: int) -> memoryview:
        """Return the uncompressed payload of a batch. Raises ValueError."""
        frames = self._frames
        header = self._header(index)
        if header.codec or header.is_kafka:
            return memoryview(uncompressed(frames.batch(index), header))
        return frames.view[self._payload_position(index) : frames.ends[index]]

    def _decode(self, index: int) -> DecodedBatch:
        """Raises ValueError."""
        header = self._header(index)
        if header.is_kafka:
            return decode_batch(self._frames.batch(index), header)
        return decode_columns(self._payload(index), header)

    def _has_few_records(self, part: range) -> bool:
        return len(self._offsets_of(part)) <= selected_rows.HANDFUL

    def _copied(self, literals: _Literals) -> list[CopiedRecord] | None:
        """Return the records with literals. Returns None if they are large, or if a batch is
        invalid, which decoding will report."""
        records: list[CopiedRecord] = []
        size_bytes = 0
        header_count = 0
        for index, positions in sorted(literals.items()):
            header = self._header(index)
            if not self._has_lines(header):
                continue
            by_append = has_append_time(header, self.log_append_time)
            try:
                payload = self._payload(index)
                copied = records_at(payload, header, positions, by_append=by_append)
            except ValueError:
                return None
            size_bytes += len(payload)
            header_count += sum(len(record.fields[-1]) for record in copied)
            if size_bytes > _BLOCK_BYTES_MAX or header_count > _COPIED_HEADERS_MAX:
                return None
            records += copied
        return records

    def _decoded(self, part: range, selection: Selection) -> Iterator[SourceStep]:
        """Decode the batches of a part. If they fit into one block, cache it."""
        if extended := self._extended(part):
            self._keep(part, extended)
            yield self._decoded_step(part, extended)
            return
        backwards = selection.backwards
        rest = part
        decoded: dict[int, DecodedBatch] = {}
        undecodable: list[UndecodableBatch] = []
        size_bytes = 0
        for index in part[:: -1 if backwards else 1]:
            if size_bytes >= _BLOCK_BYTES_MAX:
                border = index + 1 if backwards else index
                lower = range(rest.start, border)
                upper = range(border, rest.stop)
                rest = lower if backwards else upper
                passed = upper if backwards else lower
                yield from self._joined(passed, decoded, undecodable, selection)
                undecodable = []
                size_bytes = 0
            header = self._header(index)
            if not self._has_lines(header):
                continue
            try:
                decoded[index] = self._decode(index)
                size_bytes += decoded[index].size_bytes
            except ValueError as error:
                offsets = header.base_offset, header.next_offset
                undecodable.append(UndecodableBatch(*offsets, self._newest_ms(index), str(error)))
        yield from self._joined(rest, decoded, undecodable, selection, is_part=rest == part)

    def _extended(self, part: range) -> _DecodedBatches | None:
        """Return the cached start of a part, joined with the batches that were appended since.
        Returns None if nothing is cached, or if the new batches are invalid or too large."""
        earlier = self._memory_at(self._keys_of(part)[0])
        if earlier is None or earlier.column_bytes > COLUMN_BYTES_MAX:
            return None
        known_count = earlier.prefix_length(self._frames.marks(part))
        if not known_count:
            return None
        batches = self._decode_all(part[known_count:], _BLOCK_BYTES_MAX - earlier.batch_bytes)
        if not batches:
            return None
        rows = rows_from(batches, log_append_time=self.log_append_time)
        try:
            columns = BatchColumns(rows, self.schemas, earlier.columns)
        except TooMuchTextError:
            return None
        batch_bytes = earlier.batch_bytes + sum(batch.size_bytes for batch in batches)
        return _DecodedBatches(columns, earlier.undecodable, batch_bytes)

    def _keep(self, part: range, decoded: _DecodedBatches) -> None:
        starts = [self._frames.span(part).start, *self._frames.ends[part.start : part.stop - 1]]
        decoded.note_frames([self._position + start for start in starts], self._frames.marks(part))
        self._cache.put(self._keys_of(part)[0], decoded)

    def _joined(
        self,
        batches: range,
        decoded: dict[int, DecodedBatch],
        undecodable: Sequence[UndecodableBatch],
        selection: Selection,
        *,
        is_part: bool = False,
    ) -> Iterator[SourceStep]:
        """Move decoded batches into one block, which is cached if they are a whole part. If their
        text is too large, yield several blocks instead."""
        joined = _DecodedBatches(None, undecodable)
        if decoded:
            batch_bytes = sum(batch.size_bytes for batch in decoded.values())
            in_order = list(map(decoded.pop, sorted(decoded)))
            rows = rows_from(in_order, log_append_time=self.log_append_time)
            del in_order
            with suppress(TooMuchTextError):
                joined = _DecodedBatches(BatchColumns(rows, self.schemas), undecodable, batch_bytes)
            if joined.columns is None:
                whole = self._decoded_step(batches, joined)
                yield from steps_in_pieces(whole, rows, self.schemas, selection)
                return
            del rows
        if is_part:
            self._keep(batches, joined)
        yield self._decoded_step(batches, joined)

    def _decoded_step(self, batches: range, decoded: _DecodedBatches) -> SourceStep:
        block = None if decoded.columns is None else BatchBlock(decoded.columns, decoded)
        return self._step(batches, block)._replace(undecodable=decoded.undecodable)

    def _step(self, batches: range, block: RecordBlock | None) -> SourceStep:
        size_bytes = len(self._frames.span(batches))
        self._last_step = SourceStep(self._offsets_of(batches), size_bytes, block)
        return self._last_step

    def _cached(self, part: range) -> _DecodedBatches | None:
        position = self._position + self._frames.span(part).start
        for key in self._keys_of(part):
            memory = self._memory_at(key)
            if memory is not None and memory.includes(position, self._frames.marks(part)):
                return memory
        return None

    def _memory_at(self, key: Hashable) -> _DecodedBatches | None:
        """Return a cached block, unless a schema that it lacked has become known, or its text has
        other edits than this scan needs. Looking for that schema also lets the broker check whether
        its registry is behind."""
        memory = self._cache.get(key)
        if not isinstance(memory, _DecodedBatches):
            return None
        columns = memory.columns
        if columns is None:
            return memory
        if any(map(self.schemas.decoder, columns.unknown)):
            return None
        return memory if columns.edits == self.schemas.edits_of(columns.used) else None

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
            if not backwards and not has_append_time(header, self.log_append_time):
                deltas_ms = _time_deltas_ms(self._frames.batch(index), header)
                bound_ms = min(bound_ms, header.base_timestamp_ms + min(deltas_ms, default=0))
            self._batch_bounds_ms[index, backwards] = bound_ms
        return bound_ms

    def _newest_ms(self, index: int) -> int:
        """Return the timestamp after which no record of a batch sorts."""
        header = self._header(index)
        by_append = has_append_time(header, self.log_append_time)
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


def _sized(marks: SchemaMarks) -> tuple[SchemaMarks, int]:
    return marks, _SCHEMA_MARKS_BYTES + _ID_BYTES * len(marks.key_ids)


def _time_deltas_ms(batch: bytes, header: BatchHeader) -> Iterable[int]:
    """Return the timestamp deltas of a batch, without decoding its records. Raises ValueError."""
    payload = uncompressed(batch, header)
    if header.is_kafka:
        _, deltas_ms = kafka_records.ends_and_times(payload, header.record_count)
        return deltas_ms
    columnar_deltas_ms, _ = times_of(payload, header)
    return columnar_deltas_ms
