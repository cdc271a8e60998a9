"""The manifest that lists the backed-up records of one partition.

Its *entries* are sealed segments, chunks and gaps, in any order. A page of the archive is also a
valid page of a backup, so the continuous backup can refer to it.

A typical manifest has ``start_offset`` 0, ``log_start_offset`` 100 and ``end_offset`` 950. Sealed
segments cover the offsets up to 899, and chunks the newest 50. The log has already deleted the
first 100 records, which the backup keeps for its retention period.
"""

from collections.abc import Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from millstream_server.archive.manifests.format import (
    ArchivedSegment,
    CorruptManifestError,
    ManifestSpan,
    ObjectRef,
    PageRef,
    StoredDocument,
    covers_exactly,
    decode,
    total_of,
)
from millstream_server.storage.model.epochs import EpochStart
from millstream_server.storage.model.offset_ranges import OffsetRange
from millstream_server.storage.segment.time_index import NO_TIMESTAMP_MS

_BASE_OFFSET = attrgetter("base_offset")


class BackupChunk(ManifestSpan, frozen=True, kw_only=True):
    """Framed batches that cover exactly these offsets. ``record_bytes`` is their size."""

    # The batches, compressed with zstd.
    data: ObjectRef
    # The aborted transactions that overlap the chunk, and whose markers are in the manifest.
    aborted: ObjectRef | None
    # True if the outcome of some batches depends on a marker.
    is_transactional: bool
    # The leader epochs that overlap the chunk.
    epochs: tuple[EpochStart, ...]

    @property
    def objects(self) -> tuple[ObjectRef, ...]:
        """The chunk's objects."""
        return (self.data, self.aborted) if self.aborted else (self.data,)


class BackupGap(ManifestSpan, frozen=True, kw_only=True, omit_defaults=False):
    """Deleted records that the backup never saw, or has lost. No transaction crosses its start."""

    size_bytes: int = 0
    record_bytes: int = 0
    max_timestamp_ms: int = NO_TIMESTAMP_MS
    append_timestamp_ms: int = NO_TIMESTAMP_MS
    oldest_ms: int | None = None

    @property
    def objects(self) -> tuple[ObjectRef, ...]:
        """A gap has no objects."""
        return ()


BackupEntry = ArchivedSegment | BackupChunk | BackupGap


class OpenTransaction(NamedTuple):
    """A transaction without a marker at the cut. A restore aborts it."""

    producer_id: int
    first_offset: int


class LogTrim(NamedTuple):
    """The records below an offset were deleted from the log at or before a time."""

    offset: int
    time_ms: int


class UnsharedRange(NamedTuple):
    """Offsets at which the archive has lost objects. ``end_offset`` is exclusive."""

    start_offset: int
    end_offset: int

    def overlaps(self, offsets: OffsetRange) -> bool:
        """Return True if any of these offsets is in the range."""
        return self.start_offset < offsets.stop and offsets.start < self.end_offset


class EntryPage(StoredDocument, frozen=True, kw_only=True):
    """Consecutive older entries."""

    segments: tuple[ArchivedSegment, ...] = ()
    chunks: tuple[BackupChunk, ...] = ()
    gaps: tuple[BackupGap, ...] = ()

    @classmethod
    def of(cls, entries: Sequence[ManifestSpan]) -> "EntryPage":
        """Group entries by their kind."""
        return EntryPage(
            segments=tuple(entry for entry in entries if isinstance(entry, ArchivedSegment)),
            chunks=tuple(entry for entry in entries if isinstance(entry, BackupChunk)),
            gaps=tuple(entry for entry in entries if isinstance(entry, BackupGap)),
        )


class BackupManifest(EntryPage, frozen=True, kw_only=True):
    """One version of a partition's backup. Its pages and entries cover exactly its offsets."""

    start_offset: int
    # The records below this offset were deleted from the log. It may be inside an entry.
    log_start_offset: int
    end_offset: int
    pages: tuple[PageRef, ...] = ()
    epochs: tuple[EpochStart, ...] = ()
    # The producer snapshot at ``end_offset`` without aborted transactions, or empty.
    producers: bytes = b""
    open_transactions: tuple[OpenTransaction, ...] = ()
    # The erasures up to this number have been applied.
    erasure: int = 0
    # When the records below ``log_start_offset`` were deleted, ascending.
    trims: tuple[LogTrim, ...] = ()
    # No object of the archive may replace the entries at these offsets.
    unshared: tuple[UnsharedRange, ...] = ()

    @property
    def spans(self) -> list[PageRef | BackupEntry]:
        """The pages and the entries outside of pages, in offset order."""
        return sorted((*self.pages, *self.segments, *self.chunks, *self.gaps), key=_BASE_OFFSET)

    @property
    def total(self) -> ManifestSpan:
        """The sizes and time bounds of all entries."""
        return total_of(self.spans, self.start_offset, self.end_offset)


def offsets_of(span: ManifestSpan) -> OffsetRange:
    """Return the offsets that an entry or a page covers."""
    return OffsetRange(span.base_offset, span.end_offset)


def decode_manifest(data: bytes) -> BackupManifest:
    """Parse a manifest. Raises CorruptManifestError and NewerFormatError."""
    manifest = decode(data, BackupManifest)
    if not covers_exactly(manifest.spans, manifest.start_offset, manifest.end_offset):
        raise CorruptManifestError("its entries do not cover its offsets")
    return manifest


def decode_entries(data: bytes) -> Sequence[BackupEntry]:
    """Parse a page. Raises CorruptManifestError and NewerFormatError."""
    page = decode(data, EntryPage)
    entries: list[BackupEntry] = sorted(
        (*page.segments, *page.chunks, *page.gaps), key=_BASE_OFFSET
    )
    if not entries or any(a.end_offset != b.base_offset for a, b in pairwise(entries)):
        raise CorruptManifestError("its entries are not consecutive")
    return entries
