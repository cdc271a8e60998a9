"""Compacts one log, keeping only the newest record of each key.

Compaction reads only rolled segments, whose files never change. The first pass finds the offset of
each key's newest record. The second pass writes the surviving records to new segments, which
replace the old segments one at a time. Appends and reads continue meanwhile.

Records without a key are kept. A record without a value is a tombstone: it deletes its key, and is
itself removed later (see ``compaction_checkpoint.py``).

Compaction stays below the last stable offset, where every transaction has an outcome. It removes
the aborted records, and turns the committed ones into ordinary records. The markers then apply to
no record, and a later compaction removes them under the same conditions as tombstones.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence, Set
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from millstream.record import BatchHeader, parse_header
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL, HEADER_BYTES
from millstream_metadata.clock.timeline import Timeline
from millstream_server.runtime.system.checkpoint import TEMPORARY_SUFFIX
from millstream_server.runtime.system.interfaces import File
from millstream_server.storage.batches.compacted_batches import BatchCompactor, latest_batches
from millstream_server.storage.batches.payloads import keys_of, uncompressed
from millstream_server.storage.batches.settled_batches import as_ordinary, emptied
from millstream_server.storage.checkpoints.compaction_checkpoint import CompactionCheckpoint
from millstream_server.storage.compaction.newest_keys import NewestKeys
from millstream_server.storage.model.aborted import AbortedIndex
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.markers import NO_TIMESTAMP, is_marker
from millstream_server.storage.model.producers import ProducerTable
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import read_batches, walk_headers
from millstream_server.storage.segment.segment import Segment
from millstream_server.storage.segment.writer import SegmentWriter

# The batch bytes that one step processes. This is one or two milliseconds of work.
_STEP_BYTES = 32 * 1024


class Replacement(Struct, frozen=True):
    """A new segment, complete and synced under a temporary name, and the segments that it
    replaces."""

    replaced: tuple[Segment, ...]
    segment: Segment
    temporary_path: str
    # The log's generation when the replacement was planned.
    generation: int
    # The offset after the last marker that the new segment lacks, or 0 if it has all of them.
    markers_end: int = 0
    # The temporary path and the final path of each other file of a sealed segment.
    companions: tuple[tuple[str, str], ...] = ()
    # The new segment may lack the tombstones and markers below this offset.
    horizon: int = 0


class CompactionPlan(Struct, frozen=True):
    """The segments of a log that are due for compaction."""

    segments: Sequence[Segment]
    checkpoint: CompactionCheckpoint
    # Tombstones and markers below this offset are removed.
    tombstones_end: int
    # The fraction of the bytes that is not compacted yet.
    dirty_ratio: float
    # The log's generation. A truncation changes it, which aborts the compaction.
    generation: int


def plan_compaction(
    segments: Sequence[Segment],
    checkpoint: CompactionCheckpoint,
    config: LogConfig,
    *,
    now: Timeline,
    all_in_sync: bool,
    generation: int,
    is_overdue: bool = False,
) -> CompactionPlan | None:
    """Plan a compaction of these segments, or return None if none is due.

    Tombstones are kept unless ``all_in_sync`` is set, because a replica that lacks a tombstone may
    still have the records that it deletes. ``is_overdue`` means that an uncompacted record is older
    than max.compaction.lag.ms.
    """
    bytes_all = sum(segment.size for segment in segments)
    bytes_dirty = sum(
        segment.size for segment in segments if segment.tail.next_offset > checkpoint.end_offset
    )
    retention_ms = config.tombstone_retention_ms
    tombstones_end = checkpoint.tombstones_end(now, retention_ms) if all_in_sync else 0
    ratio = bytes_dirty / bytes_all if bytes_all else 0.0
    # Wait until the tombstones of the latest round have expired. Compacting whenever any tombstone
    # expires would rewrite the whole log repeatedly.
    aged = (
        checkpoint.has_tombstones
        and tombstones_end
        and now.age_ms(checkpoint.rounds[-1][1]) >= retention_ms
    )
    # If a round ran while the clock was ahead, compact again to replace its timestamp.
    misdated = (
        checkpoint.has_tombstones and checkpoint.rounds and checkpoint.rounds[-1][1] > now.wall_ms
    )
    is_dirty = bytes_dirty and (is_overdue or ratio >= config.dirty_ratio_min)
    if not segments or not (aged or misdated or is_dirty):
        return None
    return CompactionPlan(tuple(segments), checkpoint, tombstones_end, ratio, generation)


class Compaction:
    """One compaction, which runs in steps on any thread except the event loop."""

    def __init__(
        self,
        plan: CompactionPlan,
        config: LogConfig,
        files: OpenFiles,
        folder: str,
        *,
        now: Timeline,
        keys_max: int,
        local_start_offset: Callable[[], int],
        aborted: Callable[[], AbortedIndex],
    ) -> None:
        """Prepare the compaction without touching the disk.

        ``keys_max`` limits the keys that are held in memory. If the log has more, it is compacted
        only as far as these keys reach, and the next compaction continues from there.
        ``local_start_offset`` is a function, because retention may delete records
        during the compaction. ``aborted`` likewise returns the log's aborted transactions.
        """
        self._aborted = aborted
        self._local_start_offset = local_start_offset
        self._plan = plan
        self._config = config
        self._files = files
        self._folder = folder
        self._now = now
        self._newest = NewestKeys(keys_max)
        # The offsets of the newest records, ascending.
        self._newest_offsets: Sequence[int] = ()
        # Segments with records that must be kept although they have no entry in the key map.
        self._has_others: set[Segment] = set()
        self._producers = ProducerTable()
        self._producer_batches: Set[int] = frozenset()
        # When the compaction finishes, the log is compacted below this offset.
        self._end_offset = plan.checkpoint.end_offset
        self._has_tombstones = False
        self._removed_records = 0
        # The number of transactional batches replaced, and the offset after the last such marker.
        self._settled_batches = 0
        self._markers_end = 0
        self._steps = self._work()
        self.is_done = False
        # The segment that is being read.
        self.segment = plan.segments[0]
        # The batch bytes that were read in total, and in the current step.
        self.read_bytes = 0
        self._step_bytes = 0

    @property
    def generation(self) -> int:
        """The log's generation when the compaction was planned."""
        return self._plan.generation

    @property
    def checkpoint(self) -> CompactionCheckpoint:
        """The checkpoint to save when the compaction has finished.

        Its horizon advances even if nothing was removed. The log may have been restored, or
        replicated from an older release, without its tombstones and without their horizon.
        """
        checkpoint = self._plan.checkpoint.after(
            self._end_offset,
            self._now,
            self._config.tombstone_retention_ms,
            has_tombstones=self._has_tombstones,
        )
        return replace(checkpoint, horizon=self._plan.tombstones_end)

    def step(self) -> Replacement | None:
        """Work for a few milliseconds. If a replacement is returned, it must be swapped in before
        the next step. Raises CorruptSegmentError and OSError."""
        self._step_bytes = 0
        try:
            return next(self._steps)
        except StopIteration:
            self.is_done = True
            return None

    def _work(self) -> Iterator[Replacement | None]:
        yield from self._build_key_map()
        self._producer_batches = self._last_batches()
        self._newest_offsets = self._newest.offsets()
        for group in self._groups():
            yield from self._rewrite(group)

    def _enough_after(self, size: int) -> bool:
        """Count a batch, and return True if the step should end after it."""
        self.read_bytes += size
        self._step_bytes += size
        return self._step_bytes >= _STEP_BYTES

    # -- first pass ------------------------------------------------------------------------------
    def _build_key_map(self) -> Iterator[None]:
        compacted_end = self._plan.checkpoint.end_offset
        for segment in self._plan.segments:
            if segment.tail.next_offset <= self._local_start_offset():
                continue
            self.segment = segment
            with segment.store.reading() as file:
                if segment.tail.next_offset <= compacted_end:
                    for placed in walk_headers(file, 0, segment.size):
                        self._producers.apply(placed.header)
                        if self._enough_after(HEADER_BYTES):
                            yield None
                    continue
                for placed, batch in read_batches(file, 0, segment.size):
                    self._producers.apply(placed.header)
                    if placed.header.next_offset > compacted_end:
                        self._note_keys(batch, placed.header)
                        self._end_offset = placed.header.next_offset
                        if self._newest.is_full:
                            return
                    if self._enough_after(len(batch)):
                        yield None

    def _note_keys(self, batch: bytes, header: BatchHeader) -> None:
        if header.is_control or not header.record_count or self._is_aborted(header):
            return
        try:
            keys, deltas = keys_of(uncompressed(batch, header), header)
        except ValueError:  # Consumers cannot decode the batch either.
            keys = deltas = None
        if keys is None or None in keys:
            self._has_others.add(self.segment)
        base = header.base_offset
        for delta, key in zip(deltas or range(header.record_count), keys or (), strict=False):
            if key is not None:
                self._newest.note(key, base + delta)

    def _is_aborted(self, header: BatchHeader) -> bool:
        if not header.attributes & ATTRIBUTE_TRANSACTIONAL:
            return False
        found = self._aborted().between(header.base_offset, header.next_offset)
        return any(aborted.producer_id == header.producer_id for aborted in found)

    def _keeps_header(self, base_offset: int) -> bool:
        return base_offset in self._producer_batches or base_offset >= self._end_offset

    def _last_batches(self) -> Set[int]:
        """Return the base offsets of the latest batches and the last marker of each producer that
        has not expired. A new replica needs them to detect duplicates."""
        self._producers.forget_below(self._end_offset, self._config.producer_expiry_ms, self._now)
        return latest_batches(state for _, state in self._producers)

    # -- second pass -----------------------------------------------------------------------------
    def _groups(self) -> Iterator[tuple[Segment, ...]]:
        """Yield groups of segments to merge, each no larger than the segment size limit. If
        retention also applies to the log, segments are not merged, because a merged segment would
        never become old enough to delete."""
        config = self._config
        deleted = config.retention_ms is not None or config.retention_bytes is not None
        group: list[Segment] = []
        size = 0
        for segment in self._plan.segments:
            if segment.base_offset >= self._end_offset:
                break
            if segment.tail.next_offset <= self._local_start_offset():
                continue
            if group and (deleted or size + segment.size > config.segment_bytes):
                yield tuple(group)
                group, size = [], 0
            group.append(segment)
            size += segment.size
        if group:
            yield tuple(group)

    def _rewrite(self, group: tuple[Segment, ...]) -> Iterator[Replacement | None]:
        name = SegmentName(
            group[0].base_offset,
            group[-1].tail.next_offset,
            1 + max(segment.name.round for segment in group),
        )
        segment = Segment(self._files, self._folder, name)
        temporary_path = segment.store.path + TEMPORARY_SUFFIX
        changes_before = self._removed_records + self._settled_batches
        self._markers_end = 0
        file = self._files.open(temporary_path, create=True)
        try:
            file.truncate(0)
            writer = SegmentWriter(file, segment, self._config.index_interval_bytes)
            batches_before = 0
            compactor = BatchCompactor(
                self._keeps, self._keeps_header, log_append_time=self._config.log_append_time
            )
            for old in group:
                self.segment = old
                with old.store.reading() as source:
                    for placed, batch in read_batches(source, 0, old.size):
                        batches_before += 1
                        writer.write(self._compact(compactor, batch, placed.header))
                        if self._enough_after(len(batch)):
                            yield None
            writer.write(compactor.finish())
            writer.flush()
            changes = self._removed_records + self._settled_batches - changes_before
            changed = changes > 0 or writer.batches < batches_before
            if changed:
                file.sync()
        except BaseException:
            self._discard(file, temporary_path)
            raise
        if not changed:
            self._discard(file, temporary_path)
            return
        file.close()
        segment.store.size = segment.store.synced_size = segment.size
        yield Replacement(
            group,
            segment,
            temporary_path,
            self.generation,
            self._markers_end,
            horizon=self._plan.tombstones_end,
        )

    def _compact(self, compactor: BatchCompactor, batch: bytes, header: BatchHeader) -> list[bytes]:
        """Pass a batch to the compactor, and return the new batches that are complete."""
        if is_marker(header):
            return self._compact_marker(compactor, batch, header)
        is_transactional = bool(header.attributes & ATTRIBUTE_TRANSACTIONAL)
        self._settled_batches += is_transactional
        if self._is_outdated(header):
            self._removed_records += header.record_count
            return compactor.skip(header)
        if is_transactional:
            batch = emptied(header) if self._is_aborted(header) else as_ordinary(batch, header)
            header = parse_header(batch)
        return compactor.add(batch, header)

    def _compact_marker(
        self, compactor: BatchCompactor, batch: bytes, header: BatchHeader
    ) -> list[bytes]:
        if not self._keeps_header(header.base_offset):
            if header.base_offset < self._plan.tombstones_end:
                self._settled_batches += 1
                self._markers_end = header.next_offset
                return compactor.skip(header._replace(base_timestamp_ms=NO_TIMESTAMP))
            self._has_tombstones = True
        return [*compactor.finish(), batch]

    def _discard(self, file: File, path: str) -> None:
        file.close()
        with suppress(OSError):  # The next start removes the file.
            self._files.remove(path)

    def _is_outdated(self, header: BatchHeader) -> bool:
        """Return True if every key in a batch has a newer record. This needs no decoding where the
        first pass has seen every key, and applies to most batches of a busy log."""
        if (
            self.segment in self._has_others
            or header.base_offset < self._plan.checkpoint.end_offset
            or header.next_offset > self._end_offset
            or self._keeps_header(header.base_offset)
        ):
            return False
        newest = self._newest_offsets
        first = bisect_left(newest, header.base_offset)
        return first == len(newest) or newest[first] >= header.next_offset

    def _keeps(self, key: bytes | None, value: bytes | None, offset: int) -> bool:
        if key is None:
            return True
        if self._newest.has_newer(key, offset) or (
            value is None and offset < self._plan.tombstones_end
        ):
            self._removed_records += 1
            return False
        self._has_tombstones |= value is None
        return True
