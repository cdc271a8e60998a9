"""Moves the last batches of a log's oldest segment into a segment of their own.

A trim copies the records that it keeps. If the disk has no space for that copy, the records are
moved piece by piece instead, starting with the last ones, and the old file shrinks after each
piece. A piece is durable before the old file is truncated. After a crash between these steps, both
files have its batches, and recovery completes the split.
"""

from contextlib import suppress

from millstream_server.storage.compaction.compaction import Replacement
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.segment.batch_spans import BatchSpans
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import CorruptSegmentError
from millstream_server.storage.segment.segment import Segment, SegmentTail


def prepare_split(files: LogFiles) -> None:
    """Give the oldest segment a plain name, because recovery would discard a piece that begins
    below the end offset in a name. Raises CorruptSegmentError and StorageError."""
    old = files.segments.all[0]
    plain = Segment(files.directory.files, files.path, SegmentName(old.base_offset))
    _rename_and_shorten(files, old.store.path, plain.store.path, ())
    for index in (old.offset_index, old.time_index):
        with suppress(OSError):
            index.clear()


def split_off(files: LogFiles, piece: Replacement) -> None:
    """Add a copy of the oldest segment's last batches to the log, and truncate them from that
    segment. Raises CorruptSegmentError and StorageError."""
    _rename_and_shorten(files, piece.temporary_path, piece.segment.store.path, (piece.segment,))


def _rename_and_shorten(
    files: LogFiles, source: str, target: str, pieces: tuple[Segment, ...]
) -> None:
    """Rename a file, and replace the oldest segment with its part before the pieces. Reads of the
    old segment that fail meanwhile are retried."""
    disk, old = files.directory.files, files.segments.all[0]
    head = Segment(disk, files.path, SegmentName(old.base_offset))
    files.is_truncating = True
    try:
        # The segments that the oldest one has replaced must not reappear after a crash.
        disk.sync_directory(files.path)
        try:
            disk.rename(source, target)
        except OSError as error:
            raise files.error_for("splitting a segment", error) from error
        disk.sync_directory(files.path)
        head.store.open_for_writing()
        end_offset = pieces[0].base_offset if pieces else old.tail.next_offset
        head.truncate(end_offset, files.config.index_interval_bytes)
        for segment in (head, *pieces):
            segment.finish()
        with files.lock:
            files.segments.all = (head, *pieces, *files.segments.all[1:])
    except OSError as error:
        raise files.fail_directory("splitting a segment", error) from error
    finally:
        head.store.retire()
        files.is_truncating = False


def complete_split(files: OpenFiles, folder: str, name: SegmentName, end_offset: int) -> None:
    """Truncate a log's oldest segment if it overlaps the next one, which begins at ``end_offset``.
    Recovery calls this. Raises OSError."""
    if name.round:
        return
    segment = Segment(files, folder, name)
    segment.store.open_for_writing()
    try:
        segment.tail = SegmentTail(end_offset, segment.store.size)
        with suppress(CorruptSegmentError):  # The first read of the batch reports corruption.
            # An interrupted truncation may have zeroed the bytes after this batch.
            last = BatchSpans(segment).of_offset(end_offset - 1)
            if last.header.next_offset == end_offset and last.end < segment.size:
                files.sync_directory(folder)
                segment.offset_index.clear()
                segment.time_index.clear()
                segment.store.truncate(last.end)
    finally:
        segment.store.retire()
