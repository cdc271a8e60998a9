"""Finds the corruption that a log can evict instead of truncating, because it is archived."""

from collections.abc import Iterable
from contextlib import suppress

from millstream_server.storage.segment.scan import CorruptSegmentError, scan_batches
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import Segment


def start_after_damage(segments: Iterable[Segment], start_offset: int, archived_end: int) -> int:
    """Return the lowest local start offset from which the segments are intact up to
    ``archived_end``. This reads all of their bytes. Raises OSError."""
    reached = start_offset
    for segment in segments:
        if reached >= archived_end or segment.base_offset > archived_end:
            break
        if segment.base_offset > reached:
            start_offset = segment.base_offset
        reached = max(start_offset, _intact_end(segment))
    return start_offset if reached >= archived_end else archived_end


def _intact_end(segment: Segment) -> int:
    end = segment.base_offset
    if isinstance(segment, SealedSegment) and not segment.has_intact_rows():
        return end
    with suppress(CorruptSegmentError), segment.store.reading() as file:
        for placed in scan_batches(file, 0, file.size()):
            if placed.header.base_offset != end:
                break
            end = placed.header.next_offset
    return end
