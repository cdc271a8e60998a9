"""Caches the batches that workers have rebuilt from sealed segments.

A worker decodes megabytes at a time, and a client reads much less, so one *span* of rebuilt batches
serves many reads. The cache needs no invalidation, because the path of a Parquet file never refers
to other content.
"""

from bisect import bisect_right
from collections import OrderedDict, deque
from threading import Lock

from millstream.record import iterate_frames, parse_header
from millstream_server.storage.model.log_key import LogKey

CACHE_BYTES = 64 * 1024 * 1024
# A fill ends with its row group, which is usually somewhat smaller than this.
_FILL_BYTES_MAX = 5 * 1024 * 1024
# The number of readers of one log that can be recognized as reading in order.
_ENDS_KEPT = 16
# Every span counts as at least this large. That limits their number, and so the cost of a lookup.
_SPAN_BYTES_MIN = 16 * 1024
_BATCH_OVERHEAD_BYTES = 80


class FilledSpan:
    """Consecutive batches of a sealed segment, none of which is a placeholder."""

    def __init__(self, key: LogKey, parquet_path: str, frames: bytes) -> None:
        self.key = key
        self.parquet_path = parquet_path
        # True if the span continues another one, until a reader has claimed its read-ahead.
        self.is_sequential = False
        self._frames = frames
        # The boundaries of the batches, including the end of the last batch.
        self._offsets: list[int] = []
        self._positions = [0]
        for frame in iterate_frames(frames):
            header = parse_header(frames, frame.batch_start, frame.end)
            self._offsets.append(header.base_offset)
            self._positions.append(frame.end)
        self._offsets.append(header.next_offset)
        self.base_offset, self.next_offset = self._offsets[0], self._offsets[-1]
        overhead_bytes = _BATCH_OVERHEAD_BYTES * len(self._offsets)
        self.memory_bytes = max(_SPAN_BYTES_MIN, len(frames) + overhead_bytes)

    def read(self, offset: int, bytes_max: int, end_offset: int) -> tuple[bytes, int]:
        """Return frames within the limits of ``Log.read``, and the offset after them. The span must
        contain ``offset``."""
        offsets, positions = self._offsets, self._positions
        first = bisect_right(offsets, offset) - 1
        fitting = bisect_right(positions, positions[first] + bytes_max) - 1
        end = min(max(fitting, first + 1), bisect_right(offsets, end_offset) - 1)
        if end <= first:
            return b"", offset
        return self._frames[positions[first] : positions[end]], offsets[end]


class FilledSpans:
    """The most recently used spans of a log directory. Any thread may use them."""

    def __init__(self) -> None:
        self.size_bytes = 0
        # In the order of eviction. The value is True if the span was used since the last call of
        # ``drop_unused``.
        self._spans: OrderedDict[FilledSpan, bool] = OrderedDict()
        self._by_path: dict[str, list[FilledSpan]] = {}
        # For each log that is being read, the offsets at which its latest spans end.
        self._ends: dict[LogKey, deque[int]] = {}
        self._lock = Lock()

    def find(self, parquet_path: str, offset: int) -> FilledSpan | None:
        """Return a span that contains an offset, or None."""
        with self._lock:
            for span in reversed(self._by_path.get(parquet_path, ())):
                if span.base_offset <= offset < span.next_offset:
                    self._use(span)
                    return span
        return None

    def fill_bytes(self, key: LogKey, offset: int) -> int:
        """Return how much to fill at an offset for later reads: nothing unless the log is being
        read in order, and no more than the cache can keep for all logs that are being read."""
        with self._lock:
            if offset not in self._ends.get(key, ()):
                return 0
            return min(_FILL_BYTES_MAX, CACHE_BYTES * 3 // (4 * len(self._ends)))

    def claim_read_ahead(self, span: FilledSpan, *, is_read: bool) -> bool:
        """Return True, at most once for each span, if the next span should be filled now. Unless
        the cache can keep two spans for every log, this one must have been read to its end."""
        with self._lock:
            if not is_read and 2 * _FILL_BYTES_MAX * len(self._ends) > CACHE_BYTES:
                return False
            is_due, span.is_sequential = span.is_sequential, False
            return is_due

    def add(self, span: FilledSpan) -> None:
        """Cache a span that has just been filled."""
        self.keep(span)
        with self._lock:
            ends = self._ends.setdefault(span.key, deque(maxlen=_ENDS_KEPT))
            span.is_sequential = span.base_offset in ends
            ends.append(span.next_offset)

    def evict_first(self, span: FilledSpan) -> None:
        """Make a span the next to be evicted, because it has been read to its end."""
        with self._lock:
            if span in self._spans:
                self._spans.move_to_end(span, last=False)

    def keep(self, span: FilledSpan) -> None:
        """Make a span the most recently used, and evict others if the cache is full."""
        with self._lock:
            if span not in self._spans:
                self._by_path.setdefault(span.parquet_path, []).append(span)
                self.size_bytes += span.memory_bytes
            self._use(span)
            while self.size_bytes > CACHE_BYTES and len(self._spans) > 1:
                self._drop(next(iter(self._spans)))

    def drop_unused(self) -> None:
        """Evict the spans that were not used since the previous call."""
        with self._lock:
            for span, was_used in list(self._spans.items()):
                if was_used:
                    self._spans[span] = False
                else:
                    self._drop(span)
            for key in self._ends.keys() - {span.key for span in self._spans}:
                del self._ends[key]

    def clear(self) -> None:
        """Evict all spans."""
        with self._lock:
            for span in list(self._spans):
                self._drop(span)

    def _use(self, span: FilledSpan) -> None:
        self._spans[span] = True
        self._spans.move_to_end(span)

    def _drop(self, span: FilledSpan) -> None:
        del self._spans[span]
        self.size_bytes -= span.memory_bytes
        self._by_path[span.parquet_path].remove(span)
        if not self._by_path[span.parquet_path]:
            del self._by_path[span.parquet_path]
