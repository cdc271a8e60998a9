"""A sealed segment as a member of a log.

Its outline has the format of any other segment, so the inherited methods find offsets, times and
batch headers in it. This class adds the Parquet file and the search index.

The outline decides whether the segment exists. It gets its name after the other files, and is
removed before them. An outline without its Parquet file is therefore always corruption.
"""

from contextlib import closing, suppress
from typing import NamedTuple

from millstream_server.storage.model.periods import Periods
from millstream_server.storage.sealed.jobs import SealedPaths
from millstream_server.storage.sealed.manifest import (
    CorruptFileError,
    read_manifest,
    verify_checksums,
)
from millstream_server.storage.sealed.placeholders import is_placeholder
from millstream_server.storage.segment.names import PARQUET_SUFFIX, SEARCH_INDEX_SUFFIX, SegmentName
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import (
    CorruptSegmentError,
    UnreadableFileError,
    walk_headers,
)
from millstream_server.storage.segment.segment import Segment


class RowSummary(NamedTuple):
    """The part of a Parquet file's manifest that a broker keeps in memory."""

    # The offset of the first row, or None in a file without rows.
    first_offset: int | None
    periods_ms: Periods
    parser_version: int


class SealedSegment(Segment):
    """A segment whose records are in a Parquet file. It is never the active segment."""

    def __init__(
        self, files: OpenFiles, folder: str, name: SegmentName, parquet_name: SegmentName
    ) -> None:
        super().__init__(files, folder, name)
        self.parquet_name = parquet_name
        self.parquet_path = f"{folder}/{parquet_name.stem}{PARQUET_SUFFIX}"
        self.search_index_path = f"{folder}/{parquet_name.stem}{SEARCH_INDEX_SUFFIX}"
        self.parquet_bytes = self.search_index_bytes = 0
        # True if the search index or the field columns are missing, corrupt or outdated.
        self.needs_refresh = False
        # The files are known to contain no record below this offset.
        self.trimmed_offset = name.base_offset
        self._rows: RowSummary | None = None

    @property
    def paths(self) -> tuple[str, ...]:
        """The paths of the segment's files, starting with the outline."""
        return *super().paths, self.parquet_path, self.search_index_path

    @property
    def sealed_paths(self) -> SealedPaths:
        """The paths that a job needs."""
        return SealedPaths(self.store.path, self.parquet_path, self.search_index_path)

    @property
    def disk_bytes(self) -> int:
        """The total size of the outline, the Parquet file and the search index."""
        return self.size + self.parquet_bytes + self.search_index_bytes

    @property
    def record_bytes(self) -> int:
        """The approximate size of the records as uncompressed batches."""
        return self.name.record_bytes

    @property
    def is_truncated(self) -> bool:
        """True if the Parquet file has rows beyond the segment's end, which readers must ignore."""
        return self.name != self.parquet_name

    @property
    def periods_ms(self) -> Periods:
        """The periods in which the records sort, if ``load_rows`` has found them."""
        return self._rows.periods_ms if self._rows else ()

    def measure(self) -> None:
        """Read the sizes of the Parquet file and the search index. Raises OSError."""
        self.parquet_bytes = self._size_of(self.parquet_path)
        with suppress(FileNotFoundError):
            self.search_index_bytes = self._size_of(self.search_index_path)
        self.needs_refresh = not self.search_index_bytes

    def _size_of(self, path: str) -> int:
        with closing(self._files.open(path, read_only=True)) as file:
            return file.size()

    def load_rows(self) -> RowSummary:
        """Summarize the rows. The first call reads the manifest. Raises CorruptSegmentError,
        NewerFormatError and OSError."""
        if self._rows is None:
            try:
                with closing(self._files.open(self.parquet_path, read_only=True)) as file:
                    manifest = read_manifest(file)
            except (CorruptFileError, FileNotFoundError) as error:
                raise UnreadableFileError(self.parquet_path, str(error)) from error
            self._rows = RowSummary(
                manifest.groups[0].first_offset if manifest.groups else None,
                manifest.periods_ms,
                manifest.parser.version,
            )
        return self._rows

    def has_intact_rows(self) -> bool:
        """Return True if the Parquet file passes all checksums, and its manifest fits the outline.
        Raises NewerFormatError and OSError."""
        try:
            with closing(self._files.open(self.parquet_path, read_only=True)) as file:
                file.drop_cache()
                groups = verify_checksums(file).groups
        except CorruptFileError, FileNotFoundError:
            return False
        rows_left = sum(group.row_count for group in groups)
        # The rows before a corrupt part of the outline remain usable.
        with self.store.reading() as file, suppress(CorruptSegmentError):
            for header, _, _ in walk_headers(file, 0, self.store.size):
                if is_placeholder(header) and header.record_count:
                    rows_left -= header.record_count
                    if (
                        rows_left < 0
                        or header.next_offset <= groups[0].first_offset
                        or header.base_offset >= groups[-1].next_offset
                    ):
                        return False
        return True

    def has_records_below(self, offset: int) -> bool:
        """Return True if the files may contain a record below an offset. Raises
        CorruptSegmentError and OSError."""
        if offset <= self.trimmed_offset:
            return False
        first_offset = self.load_rows().first_offset
        if first_offset is not None and first_offset < offset:
            return True
        with self.store.reading() as file:
            for header, _, _ in walk_headers(file, 0, self.size):
                if header.base_offset >= offset:
                    break
                if header.record_count and not (header.is_control or is_placeholder(header)):
                    return True
        self.trimmed_offset = offset
        return False

    def truncate(self, offset: int, interval: int) -> None:
        """Move the tail back to ``offset``, in memory. ``commit_truncation`` or ``remove`` must
        follow. Raises CorruptSegmentError and OSError."""
        with self.store.writable() as file:
            self.resume_indexes(file, offset, self.store.size, interval)

    def commit_truncation(self) -> None:
        """Durably end the outline at its tail, and close it. Raises OSError.

        The new end offset goes into the name first. Recovery ignores the bytes beyond that offset,
        so it cannot mistake an interrupted truncation for corruption.
        """
        if self.tail.next_offset != self.name.end_offset:
            self._rename(self.name._replace(end_offset=self.tail.next_offset))
        if self.store.size > self.size:
            self.store.truncate(self.size)
        self.finish()
        self.store.retire()

    def remove(self) -> None:
        """Remove the outline durably, and then the other files. Raises OSError."""
        if self._files.exists(self.store.path):
            self._files.remove(self.store.path)
            self._files.sync_directory(self._folder)
        super().remove()
