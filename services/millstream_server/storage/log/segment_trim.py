"""Trims a rolled segment: deletes its first batches by copying the rest into a new segment.

Retention normally deletes whole segments. After retention.bytes is lowered, one segment can be many
times larger than the limit. Keeping it would free no space, and deleting it would also delete the
newest records.
"""

from bisect import bisect_right
from contextlib import suppress

from millstream_server.runtime.system.checkpoint import TEMPORARY_SUFFIX
from millstream_server.storage.compaction.compaction import Replacement
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import PlacedBatch, read_batches, walk_headers
from millstream_server.storage.segment.segment import Segment
from millstream_server.storage.segment.writer import SegmentWriter

# The bytes copied per step. All appends to the log directory wait while a step runs.
_STEP_BYTES = 2 * 1024 * 1024


def batch_at(segment: Segment, position: int) -> PlacedBatch:
    """Return the batch that contains a byte position. Raises CorruptSegmentError and OSError."""
    offsets = range(segment.base_offset, segment.tail.next_offset)
    offset = offsets[bisect_right(offsets, position, key=segment.position_of) - 1]
    start = segment.position_of(offset)
    with segment.store.reading() as file:
        return next(walk_headers(file, start, segment.size))


class SegmentTrim:
    """Copies one segment from a given batch onwards, in steps on the writer thread."""

    def __init__(
        self,
        files: OpenFiles,
        folder: str,
        old: Segment,
        first: PlacedBatch,
        generation: int,
        retention_bytes: int,
    ) -> None:
        """Plan the trim without touching the disk. The plan becomes invalid if the log's
        ``generation`` or its ``retention_bytes`` changes."""
        self.retention_bytes = retention_bytes
        self._files = files
        self._old = old
        self._skipped_bytes = first.position
        new = Segment(files, folder, SegmentName(first.header.base_offset))
        self.replacement = Replacement((old,), new, new.store.path + TEMPORARY_SUFFIX, generation)

    def step(self, index_interval: int) -> bool:
        """Copy and sync the next batches. Returns True when ``replacement`` is complete. Raises
        CorruptSegmentError, OSError."""
        old, new = self._old, self.replacement.segment
        file = self._files.open(self.replacement.temporary_path, create=True)
        try:
            file.truncate(new.size)
            writer, step_end = SegmentWriter(file, new, index_interval), new.size + _STEP_BYTES
            with old.store.reading() as source:
                for _, batch in read_batches(source, self._skipped_bytes + new.size, old.size):
                    writer.write((batch,))
                    if new.size >= step_end:
                        break
            writer.flush()
            file.sync()
        finally:
            file.close()
        new.store.size = new.store.synced_size = new.size
        return new.tail.next_offset == old.tail.next_offset

    def discard(self) -> None:
        """Remove the temporary file."""
        with suppress(OSError):  # The next start removes the file.
            self._files.remove(self.replacement.temporary_path)
