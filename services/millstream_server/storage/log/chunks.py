"""Divides a range of offsets into *chunks* that a search can skip by time or read in one piece."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.log.log_reader import SegmentReplacedError, raise_read_failure
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import OffsetOutOfRangeError
from millstream_server.storage.model.periods import Periods
from millstream_server.storage.segment.index_file import CorruptIndexError
from millstream_server.storage.segment.scan import CorruptSegmentError, walk_headers
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import Segment
from millstream_server.storage.segment.time_index import NO_TIMESTAMP_MS

# Each piece costs a search of the time index, so a large chunk is divided in several steps.
_PIECES_MAX = 16
_BASE_OFFSET = attrgetter("base_offset")


class StoredChunk(NamedTuple):
    """A range of offsets within one segment."""

    start_offset: int
    end_offset: int
    #: An estimate.
    size_bytes: int
    #: An upper bound for its timestamps, or None if the time index has none.
    newest_ms: int | None
    #: A lower bound for its timestamps, which only the archive and backups store.
    oldest_ms: int | None = None
    #: An upper bound for its append times, if one is known.
    last_append_ms: int | None = None
    #: The periods of its timestamps. Only sealed segments have them.
    periods_ms: Periods = ()


class _Border(NamedTuple):
    """An offset, with the latest times below it if the time index has them."""

    offset: int
    newest_ms: int | None = None
    last_append_ms: int | None = None


class FileRange(NamedTuple):
    """The complete frames that cover a range of offsets."""

    path: str
    position: int
    size_bytes: int


#: Where a range of offsets is stored, or the smaller chunks that cover it. A sealed segment is not
#: divided, because its index usually rules out most of it.
Location = FileRange | SealedSegment | list[StoredChunk]


class ChunkFinder:
    """Locates the chunks of one log. Only ``locate`` does I/O."""

    def __init__(self, files: LogFiles) -> None:
        self._files = files

    def locate(self, start: int, end: int, bytes_max: int) -> Location:
        """``Log.locate`` documents the result and the errors."""
        files = self._files
        while True:
            files.check()
            if start < files.local_start_offset or end > files.written_end_offset:
                raise OffsetOutOfRangeError(
                    start, files.local_start_offset, files.written_end_offset
                )
            with suppress(SegmentReplacedError):
                return self._locate(start, end, bytes_max)

    def locate_in_memory(self, start: int, end: int) -> SealedSegment | list[StoredChunk] | None:
        """Like ``locate``, but return None if that would need I/O or fail."""
        files = self._files
        segments = files.segments.all
        first_offset = max(files.local_start_offset, segments[0].base_offset)
        if files.failure is not None or start < first_offset or end > files.written_end_offset:
            return None
        chunks = []
        for segment, low, high in _overlapping(segments, start, end):
            if self._newest_ms(segment) is None:
                return None
            if (low, high) == (start, end):
                return segment if isinstance(segment, SealedSegment) else None
            chunks.append(self._chunk(segment, low, high))
        return chunks

    def newest_ms(self, segments: Iterable[Segment]) -> int | None:
        """``Log.newest_ms`` documents the result."""
        start, newest_ms = self._files.local_start_offset, None
        for segment in segments:
            tail = segment.tail
            if tail.next_offset <= max(start, segment.base_offset):
                continue
            segment_ms = self._newest_ms(segment)
            # A truncation recomputes the timestamps, and replaces the tail before it begins.
            if segment_ms is None or segment.tail.position < tail.position:
                return None
            newest_ms = segment_ms if newest_ms is None else max(newest_ms, segment_ms)
        return newest_ms

    def _locate(self, start: int, end: int, bytes_max: int) -> Location:
        files = self._files
        segments, generation, chunks = files.segments.all, files.generation, []
        if segments[0].base_offset > start:  # Retention deleted a segment after the range check.
            raise OffsetOutOfRangeError(start, files.local_start_offset, end)
        for segment, low, high in _overlapping(segments, start, end):
            sealed = segment if isinstance(segment, SealedSegment) else None
            try:
                if segment is not segments[-1]:
                    segment.load_times(segment.tail.next_offset)
                if (low, high) == (start, end):
                    return sealed or self._in_segment(segment, start, end, bytes_max)
            except (CorruptSegmentError, OSError) as error:
                raise_read_failure(files, segment, low, generation, error)
            chunks.append(self._chunk(segment, low, high))
        return chunks

    def _chunk(self, segment: Segment, low: int, high: int) -> StoredChunk:
        offset_count = segment.tail.next_offset - segment.base_offset
        size = segment.record_bytes * (high - low) // offset_count
        periods_ms = segment.periods_ms if isinstance(segment, SealedSegment) else ()
        newest_ms = self._newest_ms(segment)
        return StoredChunk(low, high, size, newest_ms, None, _last_append_ms(segment), periods_ms)

    def _in_segment(
        self, segment: Segment, start: int, end: int, bytes_max: int
    ) -> FileRange | list[StoredChunk]:
        first, last = segment.position_of(start), segment.position_of(end - 1)
        with segment.store.reading() as file:
            placed = next(walk_headers(file, last, segment.size), None)
        if placed is None:
            raise CorruptSegmentError(last, "unexpected end of file")
        size = placed.end - first
        if size <= bytes_max or first == last:
            return FileRange(segment.store.path, first, size)
        count = min(_PIECES_MAX, size // bytes_max + 1, end - start)
        borders = [_Border(start)]
        for number in range(1, count):
            offset = start + (end - start) * number // count
            borders.append(self._border(segment, borders[-1].offset, offset))
        borders.append(_Border(end, self._newest_ms(segment), _last_append_ms(segment)))
        return [
            StoredChunk(
                low.offset,
                high.offset,
                size * (high.offset - low.offset) // (end - start),
                high.newest_ms,
                last_append_ms=high.last_append_ms,
            )
            for low, high in pairwise(borders)
        ]

    def _border(self, segment: Segment, previous: int, offset: int) -> _Border:
        """Return a border above ``previous`` and at most at ``offset``."""
        with suppress(CorruptIndexError):
            entry = segment.time_index.last_at_or_below(offset)
            if entry is not None and previous < entry.offset <= offset:
                newest_ms = timestamp_by_type(
                    self._files.config, entry.max_timestamp_ms, entry.append_timestamp_ms
                )
                return _Border(entry.offset, newest_ms, entry.append_timestamp_ms)
        return _Border(offset)

    def _newest_ms(self, segment: Segment) -> int | None:
        # ``load_times`` finds no index if compaction replaces the segment at that moment.
        if segment.append_timestamp_ms == NO_TIMESTAMP_MS:
            return None
        return timestamp_by_type(
            self._files.config, segment.max_timestamp_ms, segment.append_timestamp_ms
        )


def _last_append_ms(segment: Segment) -> int | None:
    appended_ms = segment.append_timestamp_ms
    return None if appended_ms == NO_TIMESTAMP_MS else appended_ms


def _overlapping(
    segments: Sequence[Segment], start: int, end: int
) -> Iterator[tuple[Segment, int, int]]:
    """Yield each segment that has some of these offsets, with the start and the end of its part."""
    first = bisect_right(segments, start, key=_BASE_OFFSET) - 1
    for segment in segments[first : bisect_left(segments, end, key=_BASE_OFFSET)]:
        low, high = max(start, segment.base_offset), min(end, segment.tail.next_offset)
        if low < high:
            yield segment, low, high


def timestamp_by_type(config: LogConfig, producer_ms: int, append_ms: int) -> int:
    """Return the timestamp that applies to a log, or the larger one if both can."""
    if config.was_retyped:
        return max(producer_ms, append_ms)
    return append_ms if config.log_append_time else producer_ms
