"""Writes the files of a sealed segment into a store, as an archived segment."""

from collections.abc import Sequence
from contextlib import ExitStack, closing

import google_crc32c

from millstream_server.archive.manifests.format import ArchivedSegment, ObjectRef, encode_aborted
from millstream_server.archive.manifests.names import (
    ABORTED,
    INDEX,
    OUTLINE,
    PARQUET,
    ObjectStem,
    PartitionFolder,
)
from millstream_server.archive.store.interface import FilePart, ObjectStore
from millstream_server.runtime.system.gil import sharing_gil
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.epochs import EpochHistory, EpochStart
from millstream_server.storage.model.offset_ranges import OffsetRange
from millstream_server.storage.sealed.jobs import SealedPaths
from millstream_server.storage.sealed.manifest import read_tail, read_trailer
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import CorruptSegmentError, walk_headers

# The checksum of a piece holds the GIL for a few microseconds.
_PIECE_BYTES = 256 * 1024


class SegmentUpload:
    """Use in this order: ``open``, verify the files with a ``VerifyJob``, ``write``, ``close``.

    ``open`` computes the checksums that the store compares with what it sends. The objects
    therefore have the verified bytes, even if a file is corrupted or deleted in between.
    """

    def __init__(
        self,
        stem: ObjectStem,
        offsets: OffsetRange,
        epochs: Sequence[EpochStart],
        aborted: Sequence[AbortedTransaction],
    ) -> None:
        """The epochs and transactions may include some that lie outside of ``offsets``."""
        self.offsets = offsets
        self._stem = stem
        self._epochs = EpochHistory(epochs)
        self._epochs.truncate_end(offsets.stop)
        self._epochs.truncate_start(offsets.start)
        overlapping = [
            transaction
            for transaction in aborted
            if transaction.first_offset < offsets.stop
            and transaction.marker_offset >= offsets.start
        ]
        self._aborted = encode_aborted(overlapping) if overlapping else b""
        self._parts: dict[str, FilePart] = {}
        self._opened = ExitStack()

    def open(self, files: OpenFiles, paths: SealedPaths) -> ArchivedSegment:
        """Read files that have no rows outside of the offsets, and return their manifest entry.
        This blocks. Raises CorruptFileError, CorruptSegmentError, NewerFormatError and OSError."""
        parquet = self._add(files, paths.parquet, PARQUET)
        outline = self._add(files, paths.outline, OUTLINE)
        index = self._add(files, paths.index, INDEX)
        aborted = ObjectRef.of(f"{self._stem}{ABORTED}", self._aborted)
        trailer = read_trailer(self._parts[parquet.name].file)
        rows, _ = read_tail(self._parts[parquet.name].file, trailer)
        max_timestamp_ms, append_timestamp_ms = self._newest_times(self._parts[outline.name])
        return ArchivedSegment(
            base_offset=self.offsets.start,
            end_offset=self.offsets.stop,
            size_bytes=sum(part.size_bytes for part in (parquet, outline, index, aborted)),
            record_bytes=rows.record_bytes + outline.size_bytes,
            max_timestamp_ms=max_timestamp_ms,
            append_timestamp_ms=append_timestamp_ms,
            oldest_ms=rows.min_sort_ms,
            periods_ms=rows.periods_ms,
            parquet=parquet,
            outline=outline,
            index=index,
            aborted=aborted if self._aborted else None,
            tail_bytes=trailer.file_bytes - trailer.position,
            record_count=sum(group.row_count for group in rows.groups),
            parser_version=rows.parser.version,
            epochs=self._epochs.entries,
        )

    def _add(self, files: OpenFiles, path: str, suffix: str) -> ObjectRef:
        file = self._opened.enter_context(closing(files.open(path, read_only=True)))
        name = f"{self._stem}{suffix}"
        size = file.size()
        checksum = 0
        for position in sharing_gil(OffsetRange(0, size, _PIECE_BYTES)):
            checksum = google_crc32c.extend(checksum, file.read(position, _PIECE_BYTES))
        self._parts[name] = FilePart(file, size, checksum)
        return ObjectRef(name, size, checksum)

    def _newest_times(self, outline: FilePart) -> tuple[int, int]:
        headers = [
            placed.header
            for placed in sharing_gil(walk_headers(outline.file, 0, outline.size))
            if placed.header.next_offset > self.offsets.start
        ]
        if not headers or headers[-1].next_offset != self.offsets.stop:
            raise CorruptSegmentError(outline.size, "the outline lacks its last batches")
        return (
            max(header.max_timestamp_ms for header in headers),
            max(header.append_timestamp_ms for header in headers),
        )

    async def write(self, store: ObjectStore, folder: PartitionFolder) -> None:
        """Upload and verify the objects. Raises StoreError, CorruptSourceError and OSError."""
        for name, part in self._parts.items():
            await store.upload(folder.key(name), [part])
        if self._aborted:
            await store.put(folder.key(f"{self._stem}{ABORTED}"), self._aborted)

    def close(self) -> None:
        """Close the files, after which other files may be opened instead. This blocks."""
        self._opened.close()
