"""Opens a segment that was copied from a backup or from another replica."""

from collections.abc import Sequence
from contextlib import closing
from typing import NamedTuple

from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.scan import walk_headers
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import Segment


class LoadedSegment(NamedTuple):
    """A segment whose files are durable under temporary names."""

    segment: Segment
    # Pairs of temporary and final path. The segment file or the outline is last.
    renames: Sequence[tuple[str, str]]


def load_segment(log: LogFiles, name: SegmentName, paths: Sequence[str]) -> LoadedSegment:
    """Index a synced segment file, or an outline with its Parquet file and search index. The
    search index may be missing. Raises CorruptSegmentError and OSError."""
    files = log.directory.files
    segment, others = Segment(files, log.path, name), []
    if name.is_sealed:
        segment = SealedSegment(files, log.path, name, name)
        others.append((paths[1], segment.parquet_path))
        if files.exists(paths[2]):
            others.append((paths[2], segment.search_index_path))
    renames = [*others, (paths[0], segment.store.path)]
    segment.offset_index.clear()
    segment.time_index.clear()
    with closing(files.open(paths[0], read_only=True)) as file:
        for placed in walk_headers(file, 0, file.size()):
            segment.note_placed(placed, log.config.index_interval_bytes)
    segment.store.size = segment.store.synced_size = segment.size
    return LoadedSegment(segment, renames)
