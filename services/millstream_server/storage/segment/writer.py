"""Writes a new segment from stored batches, for compaction and trimming."""

from collections.abc import Sequence

from millstream.record import parse_header
from millstream.record.batch import frame_prefix
from millstream_server.runtime.system.interfaces import File
from millstream_server.storage.segment.scan import PlacedBatch
from millstream_server.storage.segment.segment import Segment

_WRITE_BYTES = 1024 * 1024


class SegmentWriter:
    """Writes batches to the file of a new segment, and fills its indexes."""

    def __init__(self, file: File, segment: Segment, index_interval: int) -> None:
        self._file = file
        self._segment = segment
        self._index_interval = index_interval
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0
        self.batches = 0

    def write(self, batches: Sequence[bytes]) -> None:
        """Add batches. Raises OSError."""
        for batch in batches:
            prefix = frame_prefix(len(batch))
            position = self._segment.size
            end = position + len(prefix) + len(batch)
            placed = PlacedBatch(parse_header(batch), position, end)
            self._segment.note_placed(placed, self._index_interval)
            self._waiting += (prefix, batch)
            self._waiting_bytes += end - position
            self.batches += 1
        if self._waiting_bytes >= _WRITE_BYTES:
            self.flush()

    def flush(self) -> None:
        """Write the buffered batches. Raises OSError."""
        if self._waiting:
            self._file.write(self._segment.size - self._waiting_bytes, self._waiting)
            self._waiting, self._waiting_bytes = [], 0
