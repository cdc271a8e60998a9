"""Removes the bytes of deleted records from a log's oldest segment, by copying the rest.

The log start offset is already durable, so the copy hides nothing, and a crash merely repeats it.
Sealed segments are not trimmed here, but by the rewrite that ``LogSealer`` plans.
"""

from contextlib import closing, suppress

import structlog

from millstream_server.runtime.system.checkpoint import TEMPORARY_SUFFIX
from millstream_server.storage.batches.payloads import times_of, uncompressed
from millstream_server.storage.batches.trimmed_batches import trimmed
from millstream_server.storage.compaction.compaction import Replacement
from millstream_server.storage.log.log_cleaner import LogCleaner
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.log.log_writer import LogWriter
from millstream_server.storage.log.segment_split import prepare_split, split_off
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.segment.batch_spans import BatchSpan, BatchSpans
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.scan import CorruptSegmentError, read_batches
from millstream_server.storage.segment.segment import Segment
from millstream_server.storage.segment.writer import SegmentWriter

_log = structlog.get_logger()
# The bytes copied per step. All appends to the log directory wait while a step runs.
_STEP_BYTES = 2 * 1024 * 1024
# A copy takes at most a quarter of the free space, so that appends and checkpoints continue.
_FREE_PARTS = 4
_PIECES_MAX = 1024

# The average rate at which one log is copied for trims that free less than they copy.
_BYTES_PER_MS = 1024
# An operator's second and third trim do not wait for that rate.
_BURST_COPIES = 3


class _TrimCopy:
    """Copies a segment from a given batch onwards, without the deleted records."""

    def __init__(self, files: LogFiles, old: Segment, first: BatchSpan) -> None:
        self._files = files
        self._old = old
        self._position = first.start
        self._start_offset = files.start_offset
        name = SegmentName(first.header.base_offset)
        #: True if the old segment keeps records before the copy.
        self.is_piece = name.base_offset > files.start_offset
        if old.name.round or name.base_offset < files.start_offset:
            name = SegmentName(name.base_offset, old.tail.next_offset, old.name.round + 1)
        new = Segment(files.directory.files, files.path, name)
        # A compaction may be writing a segment of the same name.
        temporary_path = f"{new.store.path}.trim{TEMPORARY_SUFFIX}"
        self.replacement = Replacement((old,), new, temporary_path, files.generation)

    @property
    def is_current(self) -> bool:
        """False if the old segment was deleted, replaced or truncated."""
        files = self._files
        return (
            self._old is files.segments.all[0] and self.replacement.generation == files.generation
        )

    def step(self) -> bool:
        """Copy and sync the next batches. Returns True when ``replacement`` is complete."""
        files, old, new = self._files, self._old, self.replacement.segment
        step_end = self._position + _STEP_BYTES
        with closing(
            files.directory.files.open(self.replacement.temporary_path, create=True)
        ) as file:
            file.truncate(new.size)
            writer = SegmentWriter(file, new, files.config.index_interval_bytes)
            with old.store.reading() as source:
                for placed, batch in read_batches(source, self._position, old.size):
                    writer.write(trimmed(batch, placed.header, self._start_offset))
                    self._position = placed.end
                    if placed.end >= step_end:
                        break
            writer.flush()
            file.sync()
        new.store.size = new.store.synced_size = new.size
        if self._position == old.size and new.tail.next_offset != old.tail.next_offset:
            raise CorruptSegmentError(old.size, "the last batches are missing")
        return self._position == old.size

    def discard(self) -> None:
        """Remove the temporary file."""
        with suppress(OSError):  # The next start removes the file.
            self._files.directory.files.remove(self.replacement.temporary_path)


class TrimBudget:
    """Decides when the remainder of a log's oldest segment may be copied, which limits the copying
    that frequent small trims cause."""

    def __init__(self) -> None:
        self._debt_bytes = 0
        self._checked_ms = 0

    def allows(self, deleted_bytes: int, kept_bytes: int, free_bytes: int, now_ms: int) -> bool:
        """Return True if a copy may begin. It never waits if it frees more than it copies, or a
        large part of the free space."""
        repaid_bytes = max(0, now_ms - self._checked_ms) * _BYTES_PER_MS
        self._debt_bytes, self._checked_ms = max(0, self._debt_bytes - repaid_bytes), now_ms
        if deleted_bytes >= min(kept_bytes, free_bytes // 4):
            return True
        return self._debt_bytes < _BURST_COPIES * kept_bytes

    def charge(self, deleted_bytes: int, kept_bytes: int) -> None:
        """Count a copy. The debt is bounded, so that the next trim has a bounded wait."""
        debt_bytes = self._debt_bytes + max(0, kept_bytes - deleted_bytes)
        self._debt_bytes = min(debt_bytes, (_BURST_COPIES + 1) * kept_bytes)


class SegmentTrimmer:
    """Trims the oldest segment of one log, in steps on the writer thread."""

    def __init__(self, files: LogFiles, writer: LogWriter, cleaner: LogCleaner) -> None:
        self._files = files
        self._writer = writer
        self._cleaner = cleaner
        self._budget = TrimBudget()
        self._copy: _TrimCopy | None = None
        # The generation and the log start offset with which no deleted record was left.
        self._clean_at = (-1, -1)
        # True if the last trim could not begin, because the disk is full.
        self._lacks_space = False

    @property
    def is_copying(self) -> bool:
        """True if the next step should follow immediately."""
        return self._copy is not None

    def is_due(self) -> bool:
        """Return True if the oldest segment is plain, and has the bytes of deleted records. Raises
        CorruptSegmentError and OSError."""
        files = self._files
        oldest, state = files.segments.all[0], (files.generation, files.start_offset)
        if oldest.base_offset >= files.start_offset or oldest.name.is_sealed:
            return False
        if state != self._clean_at and not has_records_below(oldest, files.start_offset):
            self._clean_at = state
        return state != self._clean_at

    def step(self, now_ms: int) -> None:
        """Run the next step, if a trim is due. Raises CorruptSegmentError, OSError and
        StorageError, after which the trim begins again."""
        copy, self._copy = self._copy, None
        if copy is not None and not copy.is_current:
            copy.discard()
            copy = None
        if (copy := copy or self._begin(now_ms)) is None:
            return
        try:
            if not copy.step():
                self._copy = copy
            elif copy.is_piece:
                split_off(self._files, copy.replacement)
                self._copy = self._begin(now_ms)
            else:
                self._cleaner.replace_segments(copy.replacement)
        except CorruptSegmentError, OSError, StorageError:
            copy.discard()
            raise

    def _begin(self, now_ms: int) -> _TrimCopy | None:
        files, directory = self._files, self._files.directory
        oldest, lacked_space, self._lacks_space = files.segments.all[0], self._lacks_space, False
        if oldest is files.segments.active or not self.is_due():
            return None
        if files.recovery_point < oldest.tail.next_offset:
            self._writer.flush()
        spans = BatchSpans(oldest)
        first = spans.of_offset(files.start_offset)
        kept_bytes, free_bytes = (
            oldest.size - first.start,
            directory.files.disk_usage(files.path)[1],
        )
        if not self._budget.allows(first.start, kept_bytes, free_bytes, now_ms):
            return None
        piece_bytes = max(free_bytes // _FREE_PARTS, kept_bytes // _PIECES_MAX)
        piece = first if kept_bytes <= piece_bytes else spans.of_byte(oldest.size - piece_bytes)
        if oldest.size - piece.start > free_bytes and directory.health.release_for_trim():
            return self._begin(now_ms)
        if oldest.size - piece.start > free_bytes or files.recovery_point < oldest.tail.next_offset:
            self._lacks_space = lacked_space or not directory.trash.has_due
            if self._lacks_space and not lacked_space:
                _log.warning(
                    "disk is too full to remove deleted records from a segment: free some disk "
                    "space, or trim the topic further",
                    path=files.path,
                    free_bytes_needed=oldest.size - piece.start,
                )
            return None
        if piece == first:
            self._budget.charge(first.start, kept_bytes)
        elif oldest.name.round:
            prepare_split(files)
        return _TrimCopy(files, files.segments.all[0], piece)


def has_records_below(segment: Segment, offset: int) -> bool:
    """Return True if a plain segment may contain a record below an offset. Raises
    CorruptSegmentError and OSError."""
    with segment.store.reading() as file:
        for (header, _, _), batch in read_batches(file, 0, segment.size):
            if header.base_offset >= offset:
                break
            if not header.record_count or header.is_control:
                continue
            if header.record_count > header.next_offset - offset:
                return True
            try:
                _, offset_deltas = times_of(uncompressed(batch, header), header)
            except ValueError:
                return True
            return header.base_offset + (offset_deltas[0] if offset_deltas else 0) < offset
    return False
