"""Finds a log's segments among the files of its folder, for recovery."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import NamedTuple

from millstream_server.storage.segment.names import (
    OUTLINE_SUFFIX,
    PARQUET_SUFFIX,
    SegmentName,
    names_with,
    parquet_name,
)
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import CorruptSegmentError
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import LOG_SUFFIX, Segment


class MissingFile(NamedTuple):
    """A file that a log lacks, and the first offset that is lost with it."""

    offset: int
    path: str
    text: str


class SegmentListing:
    """The files of a log's folder, as they were when recovery began. Methods raise OSError."""

    def __init__(self, files: OpenFiles, folder: str, file_names: Iterable[str]) -> None:
        self._files = files
        self._folder = folder
        self._file_names = dict.fromkeys(file_names)

    def names(self) -> list[SegmentName]:
        """Return the names of all segments, including those that were replaced or deleted."""
        plain = [name for name in names_with(LOG_SUFFIX, self._file_names) if not name.is_sealed]
        sealed = [name for name in names_with(OUTLINE_SUFFIX, self._file_names) if name.is_sealed]
        return plain + sealed

    def segment(self, name: SegmentName) -> Segment:
        """Return the segment with this name, without touching the disk."""
        if not name.is_sealed:
            return Segment(self._files, self._folder, name)
        return SealedSegment(self._files, self._folder, name, parquet_name(name, self._file_names))

    def lacks_parquet_file(self, segment: SealedSegment) -> bool:
        """Return True if a sealed segment's records are gone."""
        return segment.parquet_name.stem + PARQUET_SUFFIX not in self._file_names

    def missing(self, segments: Sequence[Segment]) -> Iterator[MissingFile]:
        """Yield the files that are missing in or next to sealed segments. The segments below the
        recovery point must have their tails."""
        for segment in segments:
            if isinstance(segment, SealedSegment) and self.lacks_parquet_file(segment):
                yield MissingFile(segment.base_offset, segment.parquet_path, "the file is missing")
        parquet_bases = [name.base_offset for name in self._orphans(segments).values()]
        for segment, following in pairwise(segments):
            if segment.name.is_sealed:
                end = segment.name.end_offset
            else:
                lost = (base for base in parquet_bases if _ends_before(segment, base))
                end = min(lost, default=following.base_offset)
            if end != following.base_offset:
                text = f"the segment for offsets {end} to {following.base_offset - 1} is missing"
                yield MissingFile(end, self._folder, text)

    def remove_orphans(self, segments: Sequence[Segment]) -> None:
        """Remove the files of sealed segments that have no outline. A crash either came before the
        outline got its name, or interrupted a deletion. Call this only for an intact log."""
        orphans = self._orphans(segments)
        if orphans:  # The removal of an outline must be durable first.
            self._files.sync_directory(self._folder)
        for file_name in orphans:
            with suppress(FileNotFoundError):
                self._files.remove(f"{self._folder}/{file_name}")

    def orphan_paths(self, segments: Sequence[Segment]) -> list[str]:
        """Return the files that ``remove_orphans`` would remove."""
        return [f"{self._folder}/{file_name}" for file_name in self._orphans(segments)]

    def _orphans(self, segments: Sequence[Segment]) -> dict[str, SegmentName]:
        used = {path for segment in segments for path in segment.paths}
        return {
            file_name: name
            for file_name in self._file_names
            if f"{self._folder}/{file_name}" not in used
            and (name := SegmentName.parse(file_name.rpartition(".")[0])) is not None
            and name.is_sealed
        }


def _ends_before(segment: Segment, offset: int) -> bool:
    """Return True if a plain segment lacks an offset that is below the next segment's base."""
    if segment.base_offset < offset < segment.tail.next_offset:
        try:
            segment.position_of(offset)
        except CorruptSegmentError:
            return True
    return False
