"""A segment of a log: a file of batches with its offset index and time index.

The active segment also keeps the positions of its latest batches in memory, so a read at the end of
the log is one ``pread`` without an index search. Only one thread at a time appends, but any thread
may read concurrently. That is safe because ``tail`` is a single tuple, which is replaced only after
all data below it has been written.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import suppress
from threading import Lock

from msgspec import Struct

from millstream_metadata.clock.timeline import went_back
from millstream_server.runtime.system.interfaces import File
from millstream_server.storage.model.appends import StagedAppend
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.segment.index_file import CorruptIndexError
from millstream_server.storage.segment.names import OUTLINE_SUFFIX, SegmentName
from millstream_server.storage.segment.offset_index import OffsetEntry, OffsetIndex
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import (
    CorruptSegmentError,
    PlacedBatch,
    scan_buffer,
    walk_headers,
)
from millstream_server.storage.segment.store import SegmentStore
from millstream_server.storage.segment.time_index import NO_TIMESTAMP_MS, TimeEntry, TimeIndex

LOG_SUFFIX = ".log"
INDEX_SUFFIX = ".index"
TIME_INDEX_SUFFIX = ".timeindex"
_RECENT_BATCHES_MAX = 4096
# If a search reads more headers than this, the index is ineffective and is rebuilt.
_HOPS_MAX = 512
_REBUILT_INTERVAL_BYTES = 4096
# Index entries have 32-bit positions. Unsealing highly compressed records can exceed them.
_INDEXED_POSITION_MAX = (1 << 32) - 1


class SegmentTail(Struct, frozen=True, gc=False):
    """The end of the bytes that readers may see."""

    next_offset: int
    position: int


def _suffix(name: SegmentName) -> str:
    return OUTLINE_SUFFIX if name.is_sealed else LOG_SUFFIX


class Segment:
    """One segment of a log. Positions and sizes are bytes of the segment file."""

    def __init__(self, files: OpenFiles, folder: str, name: SegmentName) -> None:
        stem = f"{folder}/{name.stem}"
        self.name = name
        self.base_offset = base_offset = name.base_offset
        self._files = files
        self._folder = folder
        self._rebuild_lock = Lock()
        self.store = SegmentStore(files, stem + _suffix(name))
        self.offset_index = OffsetIndex(files, stem + INDEX_SUFFIX, base_offset)
        self.time_index = TimeIndex(files, stem + TIME_INDEX_SUFFIX, base_offset)
        self.tail = SegmentTail(base_offset, 0)
        # The largest timestamps so far. In an empty segment they are below every valid timestamp.
        self.max_timestamp_ms = NO_TIMESTAMP_MS
        self.append_timestamp_ms = NO_TIMESTAMP_MS
        # The append time of the first batch, or None if the segment is empty.
        self.first_append_ms: int | None = None
        # The positions and the base offsets of the latest batches, both ascending.
        self._recent: tuple[list[int], list[int]] = ([], [])
        self._indexed_position = 0

    @property
    def paths(self) -> tuple[str, ...]:
        """The paths of the segment's files, starting with the log file."""
        return self.store.path, self.offset_index.path, self.time_index.path

    @property
    def size(self) -> int:
        """The size in bytes of the complete frames that readers may see."""
        return self.tail.position

    @property
    def disk_bytes(self) -> int:
        """The size that counts for retention."""
        return self.tail.position

    @property
    def record_bytes(self) -> int:
        """The size of the batches that readers receive."""
        return self.tail.position

    def create(self) -> None:
        """Create the segment's file, empty and not synced. Raises OSError."""
        self.offset_index.clear()
        self.time_index.clear()
        self.store.create()

    def remove(self) -> None:
        """Remove the segment's files, without a sync. Raises OSError."""
        self.store.retire()
        for path in self.paths:
            if self._files.exists(path):
                self._files.remove(path)

    def take_plain_name(self) -> None:
        """Durably rename a compacted segment to a plain name, because it is becoming the active
        segment.

        Its compacted name would make recovery discard later segments that begin below the end
        offset in that name. Raises OSError.
        """
        if self.name.is_compacted:
            self._rename(SegmentName(self.base_offset))

    def _rename(self, name: SegmentName) -> None:
        self.name = name
        stem = f"{self._folder}/{self.name.stem}"
        for index, suffix in (
            (self.offset_index, INDEX_SUFFIX),
            (self.time_index, TIME_INDEX_SUFFIX),
        ):
            index.clear()  # The index is rebuilt when it is needed.
            index.path = stem + suffix
        self._files.rename(self.store.path, stem + _suffix(name))
        self.store.path = stem + _suffix(name)
        self._files.sync_directory(self._folder)

    # -- writing -----------------------------------------------------------------------------
    def count_fitting(self, appends: Sequence[StagedAppend], config: LogConfig) -> int:
        """Return the number of leading appends that fit without a roll."""
        end, first_ms, newest_ms = (
            self.tail.position,
            self.first_append_ms,
            self.append_timestamp_ms,
        )
        for count, append in enumerate(appends):
            start_ms = append.batches[0].append_timestamp_ms
            if end and (
                append.begins_segment
                or end + append.size_bytes > config.segment_bytes
                or (start_ms < newest_ms and went_back(newest_ms, start_ms))
                or (
                    first_ms is not None
                    and append.append_timestamp_ms - first_ms >= config.segment_ms
                )
            ):
                return count
            newest_ms = append.append_timestamp_ms
            end += append.size_bytes
        return len(appends)

    def append(self, appends: Sequence[StagedAppend], config: LogConfig) -> int:
        """Write the leading appends that fit with one system call, and return their number. It is
        zero if the segment must be rolled first.

        An append never spans two segments, so truncating one file can undo it. After an OSError
        none of the appends is readable, and the caller must call ``store.truncate_torn_tail``.
        """
        if not (count := self.count_fitting(appends, config)):
            return 0
        position = end = self.tail.position
        batches, frames = [], []
        for append in appends[:count]:
            end += append.size_bytes
            for batch in append.batches:
                batches.append(batch)
                frames.append(batch.frame)
        if position >= self.store.reserve_due_bytes:
            self.store.reserve(min(config.segment_bytes - position, config.preallocate_bytes))
        self.store.append(frames, end - position)
        for batch in batches:
            self._note(
                batch.base_offset,
                position,
                batch.max_timestamp_ms,
                batch.append_timestamp_ms,
                config.index_interval_bytes,
            )
            position += len(batch.frame)
        self.tail = SegmentTail(batch.next_offset, end)
        return count

    def note_placed(self, placed: PlacedBatch, interval: int) -> None:
        """Update indexes, timestamps, latest positions and tail for a batch found in the file."""
        header = placed.header
        times_ms = header.max_timestamp_ms, header.append_timestamp_ms
        self._note(header.base_offset, placed.position, *times_ms, interval)
        self.tail = SegmentTail(header.next_offset, placed.end)

    def _note(self, offset: int, position: int, max_ms: int, append_ms: int, interval: int) -> None:
        """Update the indexes, the timestamps and the latest positions for one batch."""
        if position - self._indexed_position >= interval and 0 < position <= _INDEXED_POSITION_MAX:
            self.offset_index.add(OffsetEntry(offset, position))
            self.time_index.add(TimeEntry(offset, self.max_timestamp_ms, self.append_timestamp_ms))
            self._indexed_position = position
        if max_ms > self.max_timestamp_ms:
            self.max_timestamp_ms = max_ms
        if append_ms > self.append_timestamp_ms:
            self.append_timestamp_ms = append_ms
        if self.first_append_ms is None:
            self.first_append_ms = append_ms
        positions, bases = self._recent
        positions.append(position)
        bases.append(offset)
        if len(bases) > _RECENT_BATCHES_MAX:
            half = _RECENT_BATCHES_MAX // 2
            self._recent = (positions[-half:], bases[-half:])

    def finish(self) -> None:
        """Write the indexes of a segment that will receive no more appends."""
        self.time_index.add(
            TimeEntry(self.tail.next_offset, self.max_timestamp_ms, self.append_timestamp_ms)
        )
        # Indexes are only hints. Missing entries are rebuilt from the batch headers.
        with suppress(OSError):
            self.flush_indexes()
        self._recent = ([], [])

    def flush_indexes(self) -> None:
        """Write the buffered index entries. Raises OSError."""
        self.offset_index.flush()
        self.time_index.flush()

    # -- lookups and reads ------------------------------------------------------------------------
    def knows_position(self, offset: int) -> bool:
        """Return True if the position of the batch that contains ``offset`` is in memory."""
        bases = self._recent[1]
        return bool(bases) and bases[0] <= offset

    def position_of(self, offset: int) -> int:
        """Return the position of the frame that contains an offset below the tail. Raises
        CorruptSegmentError."""
        positions, bases = self._recent
        if bases and bases[0] <= offset:
            return positions[bisect_right(bases, offset) - 1]
        walked = 0
        with self.store.reading() as file:
            for placed in self._walk_to(file, offset):
                if offset < placed.header.base_offset:
                    break
                if offset < placed.header.next_offset:
                    if walked > _HOPS_MAX:
                        self._rebuild_indexes(file)
                    return placed.position
                walked += 1
        raise CorruptSegmentError(self.size, f"offset {offset} is not at its expected position")

    def _walk_to(self, file: File, offset: int) -> Iterator[PlacedBatch]:
        """Yield the batches from the last index entry at or below ``offset``. Raises
        CorruptSegmentError."""
        position = 0
        try:
            position = self._indexed_position_of(file, offset)
        except CorruptIndexError:
            self._rebuild_indexes(file)
            # If the index is still corrupt, the search only takes longer.
            with suppress(CorruptIndexError):
                position = self._indexed_position_of(file, offset)
        return walk_headers(file, position, self.size)

    def _indexed_position_of(self, file: File, offset: int) -> int:
        entry = self.offset_index.last_at_or_below(offset)
        if entry is None:
            return 0
        if entry.offset > offset:
            raise CorruptIndexError("the index entries are not in order")
        self._check_entry(file, entry, self.size)
        return entry.position

    def _rebuild_indexes(self, file: File) -> None:
        """Rebuild both indexes of a rolled segment from its batch headers (invariant 35). Does
        nothing for the active segment, whose entries are in memory. Raises CorruptSegmentError."""
        if self.store.is_open:
            return
        with self._rebuild_lock:
            copy = Segment(self._files, self._folder, self.name)
            for placed in walk_headers(file, 0, self.size):
                copy.note_placed(placed, _REBUILT_INTERVAL_BYTES)
            copy.time_index.add(
                TimeEntry(copy.tail.next_offset, copy.max_timestamp_ms, copy.append_timestamp_ms)
            )
            with suppress(OSError):  # If the write fails, the entries stay in memory.
                self.offset_index.replace(copy.offset_index.pending())
                self.time_index.replace(copy.time_index.pending())
                # The segment was deleted in the meantime.
                if not self._files.exists(self.store.path):
                    self.offset_index.clear()
                    self.time_index.clear()

    def _check_entry(self, file: File, entry: OffsetEntry, end: int) -> None:
        try:
            first = next(walk_headers(file, entry.position, end), None)
        except CorruptSegmentError:
            first = None
        if first is None or first.header.base_offset != entry.offset:
            raise CorruptIndexError(f"no batch with offset {entry.offset} at byte {entry.position}")

    def read(self, offset: int, bytes_max: int, end_offset: int, verified_end: int) -> bytes:
        """Read complete frames, starting with the batch that contains ``offset``. The limits are
        those of ``Log.read``. Both checksums are verified for batches below ``verified_end``.
        Raises CorruptSegmentError and FileNotFoundError."""
        tail = self.tail
        positions, bases = self._recent
        if bases and bases[0] <= offset:
            first = bisect_right(bases, offset) - 1
            start = positions[first]
            last = len(bases) if end_offset >= tail.next_offset else None
            end = tail.position
            if last is None:
                # Leave out the batch that begins at or below end_offset but ends beyond it.
                end = positions[bisect_right(bases, end_offset) - 1]
            if end - start > bytes_max:
                fitting = bisect_right(positions, start + bytes_max) - 1
                if fitting <= first:
                    fitting = first + 1
                if fitting < len(bases) and positions[fitting] < end:
                    end = positions[fitting]
            if end <= start:
                return b""
            if offset >= verified_end:
                with self.store.reading() as file:
                    return file.read(start, end - start)
            # Read exactly these frames, so that no bytes have to be discarded.
            bytes_max = end - start
        return self._read_cold(offset, bytes_max, end_offset, verified_end)

    def _read_cold(self, offset: int, bytes_max: int, end_offset: int, verified_end: int) -> bytes:
        start = self.position_of(offset)
        with self.store.reading() as file:
            wanted = bytes_max
            while True:
                length = min(wanted, self.size - start)
                data = file.read(start, length)
                if len(data) < length:  # Something else truncated the file.
                    raise CorruptSegmentError(start + len(data), "unexpected end of file")
                used, incomplete = self._usable(data, offset, start, end_offset, verified_end)
                if used or not incomplete:
                    return data if used == len(data) else data[:used]
                # The first batch is larger than the requested size.
                first = next(walk_headers(file, start, self.size))
                if first.end - start <= len(data):
                    raise CorruptSegmentError(start, "the batch is corrupt")
                wanted = first.end - start

    def _usable(
        self, data: bytes, offset: int, start: int, end_offset: int, verified_end: int
    ) -> tuple[int, bool]:
        """Return the size of the complete frames that end at or below ``end_offset``, and whether
        the data ends within a frame. Raises CorruptSegmentError if the first frame does not contain
        ``offset``."""
        used = 0
        for placed in scan_buffer(data, start, verify_below=verified_end):
            if used == 0 and not placed.header.base_offset <= offset < placed.header.next_offset:
                raise CorruptSegmentError(start, f"offset {offset} is not at its expected position")
            if placed.header.next_offset > end_offset:
                return used, False
            used = placed.end - start
        return used, used < len(data)

    # -- loading and rebuilding ----------------------------------------------------------------
    def resume_indexes(self, file: File, end_offset: int, end: int, interval: int) -> None:
        """Load a segment whose frames below ``end_offset`` are trusted.

        This keeps the valid index entries and reads the batch headers after the last of them.
        Afterwards ``tail`` is at ``end_offset``, or at the last batch boundary before it. Raises
        CorruptSegmentError and OSError.
        """
        self._forget()
        self.offset_index.open()
        self.time_index.open()
        start = 0
        try:
            self.offset_index.truncate(end_offset)
            last = self.offset_index.last
            self.time_index.truncate(last.offset + 1 if last else self.base_offset)
            if last is not None:
                self._check_entry(file, last, end)
                times = self.time_index.last
                if times is None or times.offset != last.offset:
                    raise CorruptIndexError("the two indexes end at different offsets")
                start = last.position
                self.max_timestamp_ms = times.max_timestamp_ms
                self.append_timestamp_ms = times.append_timestamp_ms
                self.tail = SegmentTail(last.offset, start)
                self._indexed_position = start
                first = next(walk_headers(file, 0, end))
                self.first_append_ms = first.header.append_timestamp_ms
        except CorruptIndexError:
            self._forget(clear_files=True)
            start = 0
        if self.tail.next_offset >= end_offset:
            return
        for placed in walk_headers(file, start, end):
            if placed.header.next_offset > end_offset:
                return
            self.note_placed(placed, interval)
            if placed.header.next_offset == end_offset:
                return  # Do not read the following bytes, because they are not trusted.

    def _forget(self, *, clear_files: bool = False) -> None:
        self.tail = SegmentTail(self.base_offset, 0)
        self.max_timestamp_ms = self.append_timestamp_ms = NO_TIMESTAMP_MS
        self.first_append_ms = None
        self._recent = ([], [])
        self._indexed_position = 0
        if clear_files:
            self.offset_index.clear()
            self.time_index.clear()

    def load_times(self, end_offset: int) -> None:
        """Load the largest timestamps of a rolled segment that ends at ``end_offset``, from its
        time index or else from its batch headers. Raises CorruptSegmentError and
        FileNotFoundError."""
        if self.append_timestamp_ms != NO_TIMESTAMP_MS:
            return
        last = self._last_time_entry()
        if last is None or last.offset != end_offset:
            with self.store.reading() as file:
                self._rebuild_indexes(file)
            last = self._last_time_entry()
        if last is not None:
            self.max_timestamp_ms = last.max_timestamp_ms
            self.append_timestamp_ms = last.append_timestamp_ms

    def load_first_append_ms(self) -> int:
        """Return the append time of the first batch of a non-empty segment. Raises
        CorruptSegmentError and OSError."""
        if self.first_append_ms is None:
            with self.store.reading() as file:
                first = next(walk_headers(file, 0, self.size))
            self.first_append_ms = first.header.append_timestamp_ms
        return self.first_append_ms

    def _last_time_entry(self) -> TimeEntry | None:
        try:
            return self.time_index.last
        except CorruptIndexError:
            return None

    def truncate(self, offset: int, interval: int) -> None:
        """Truncate the segment at ``offset`` and sync it. The segment must be open for writing.
        Raises CorruptSegmentError and OSError."""
        with self.store.writable() as file:
            self.resume_indexes(file, offset, self.store.size, interval)
        self.store.truncate(self.tail.position)

    def position_before_time(self, timestamp_ms: int, *, by_append_time: bool) -> int:
        """Return a position that precedes every batch with this timestamp or a later one. Raises
        CorruptSegmentError."""
        with suppress(CorruptIndexError):
            entry = self.time_index.last_below_time(timestamp_ms, by_append_time=by_append_time)
            if entry is not None:
                is_end = entry.offset >= self.tail.next_offset
                return 0 if is_end else self.position_of(entry.offset)
        return 0

    def newest_ms(self, *, by_append_time: bool) -> int:
        """Return the largest append time, or the largest producer timestamp."""
        return self.append_timestamp_ms if by_append_time else self.max_timestamp_ms
