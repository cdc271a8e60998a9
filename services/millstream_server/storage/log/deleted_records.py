"""Finds out whether the bytes of deleted records are still in a log's folder."""

from millstream_server.storage.checkpoints.producer_snapshot import SNAPSHOT_SUFFIX
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.log.segment_trim import has_records_below
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.scan import CorruptSegmentError
from millstream_server.storage.segment.sealed_segment import SealedSegment


def stores_deleted_records(files: LogFiles) -> bool:
    """Return True if a segment, in the log or in the trash, may contain a record below the log
    start offset. It reads files, on any thread."""
    start, oldest = files.start_offset, files.segments.all[0]
    try:
        for file_name in files.directory.files.list_directory(files.path):
            name = SegmentName.parse(file_name.partition(".")[0])
            if name is None or name.base_offset >= start or SNAPSHOT_SUFFIX in file_name:
                continue
            if f"{files.path}/{file_name}" not in oldest.paths:
                return True
        if isinstance(oldest, SealedSegment):
            return oldest.has_records_below(start)
        return oldest.base_offset < start and has_records_below(oldest, start)
    except CorruptSegmentError, OSError:
        return True
