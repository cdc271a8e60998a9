"""The JSON documents that list a partition's archived segments.

A manifest consists of a *head* and its *pages*. Each reference includes a size and a checksum, so
the pointer in the metadata verifies every object. Users read these documents with SQL engines, as
docs/reference/archive-format.md describes. A later release may add fields without a new format
version, if it is safe both to ignore them and to drop them.
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Annotated

import google_crc32c
from msgspec import DecodeError, Meta, Struct, json
from msgspec.structs import asdict

from millstream_metadata.archive import ArchivePointer
from millstream_protocol.v1.backup_metadata_pb2 import StoredObject
from millstream_server.archive.manifests.names import NAME_PATTERN
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.epochs import EpochStart
from millstream_server.storage.model.errors import NewerFormatError
from millstream_server.storage.model.periods import Periods, union
from millstream_server.storage.segment.time_index import NO_TIMESTAMP_MS

FORMAT_VERSION = 1
# The pattern keeps a manifest from referring to anything outside its folder.
_Name = Annotated[str, Meta(pattern=NAME_PATTERN)]


class CorruptManifestError(Exception):
    """An object fails its checksum, or is not a valid part of a manifest."""


class ObjectRef(Struct, frozen=True, gc=False):
    """An object in the partition's folder."""

    name: _Name
    size_bytes: int
    crc32c: int

    @classmethod
    def of(cls, name: str, data: bytes) -> "ObjectRef":
        """Return the reference to an object with this content."""
        return cls(name, len(data), google_crc32c.value(data))

    def verify(self, data: bytes) -> None:
        """Raise CorruptManifestError unless the data is the object's content."""
        if self.of(self.name, data) != self:
            raise CorruptManifestError("its size or checksum does not match")


def ref_of(stored: StoredObject) -> ObjectRef:
    """Convert a reference in the metadata."""
    return ObjectRef(stored.name, stored.size_bytes, stored.crc32c)


class ManifestSpan(Struct, frozen=True, kw_only=True, gc=False, omit_defaults=True):
    """The totals of one or more consecutive segments."""

    # The first offset, and the one after the last.
    base_offset: int
    end_offset: int
    # The size of the segments' objects, and of their records as uncompressed batches.
    size_bytes: int
    record_bytes: int
    # The largest timestamp of a producer, and the latest append time.
    max_timestamp_ms: int
    append_timestamp_ms: int
    # No record sorts before this time in a search. None if that is unknown.
    oldest_ms: int | None
    # The periods in which the records sort. Empty in a manifest of release 0.6.0 or older.
    periods_ms: Periods = ()


class ArchivedSegment(ManifestSpan, frozen=True, kw_only=True):
    """A sealed segment in the archive. Its Parquet file has exactly the rows of its offsets, but
    its outline may begin with empty batches below them."""

    parquet: ObjectRef
    outline: ObjectRef
    index: ObjectRef | None
    # The aborted transactions that overlap the segment, if there are any.
    aborted: ObjectRef | None
    # The length of the Parquet file's own manifest and footer, which one request can then read.
    tail_bytes: int
    record_count: int
    parser_version: int
    # The leader epochs that overlap the segment.
    epochs: tuple[EpochStart, ...]

    @property
    def objects(self) -> tuple[ObjectRef, ...]:
        """The segment's objects."""
        return tuple(filter(None, (self.parquet, self.outline, self.index, self.aborted)))

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the segment's objects."""
        return tuple(ref.name for ref in self.objects)


class PageRef(ManifestSpan, frozen=True, kw_only=True):
    """A page, and the totals of its segments."""

    page: ObjectRef
    segment_count: int


class SupersededObjects(Struct, frozen=True):
    """The objects that one commit removed from the manifest."""

    sequence: int
    time_ms: int
    names: tuple[_Name, ...]
    # These pages are superseded together with all their segments.
    pages: tuple[PageRef, ...]


class StoredDocument(Struct, frozen=True, kw_only=True):
    """The content of a JSON object in a store."""

    format_version: int = FORMAT_VERSION


class ManifestPage(StoredDocument, frozen=True, kw_only=True):
    """Consecutive older segments."""

    topic_id: str
    partition: int
    segments: Annotated[tuple[ArchivedSegment, ...], Meta(min_length=1)]


class ManifestHead(StoredDocument, frozen=True, kw_only=True):
    """One version of a manifest. Its pages and then its segments cover exactly its offsets."""

    name: _Name
    topic: str
    topic_id: str
    partition: int
    sequence: int
    leader_epoch: int
    written_ms: int
    start_offset: int
    end_offset: int
    pages: tuple[PageRef, ...]
    # Empty only if there are no pages either.
    segments: tuple[ArchivedSegment, ...]
    superseded: tuple[SupersededObjects, ...]

    @property
    def spans(self) -> tuple[PageRef | ArchivedSegment, ...]:
        """The pages and the newest segments, in offset order."""
        return *self.pages, *self.segments


class _AbortedDocument(StoredDocument, frozen=True, kw_only=True):
    transactions: tuple[AbortedTransaction, ...]


def encode(document: StoredDocument) -> bytes:
    """Return a document as one line of JSON."""
    return json.encode(document)


def decode_head(data: bytes) -> ManifestHead:
    """Parse a head. Raises CorruptManifestError and NewerFormatError."""
    head = decode(data, ManifestHead)
    if not covers_exactly(head.spans, head.start_offset, head.end_offset):
        raise CorruptManifestError("its segments do not cover its offsets")
    return head


def covers_exactly(spans: Sequence[ManifestSpan], start_offset: int, end_offset: int) -> bool:
    """Return True if each span begins where the one before it ends, and together they reach from
    one offset to the other."""
    starts = [*(span.base_offset for span in spans), end_offset]
    previous_ends = [start_offset, *(span.end_offset for span in spans)]
    return starts == previous_ends


def decode_page(data: bytes) -> ManifestPage:
    """Parse a page. Raises CorruptManifestError and NewerFormatError."""
    page = decode(data, ManifestPage)
    if any(left.end_offset != right.base_offset for left, right in pairwise(page.segments)):
        raise CorruptManifestError("its segments are not consecutive")
    return page


def encode_aborted(transactions: Iterable[AbortedTransaction]) -> bytes:
    """Return the content of a segment's ``aborted`` object."""
    return json.encode(_AbortedDocument(transactions=tuple(transactions)))


def decode_aborted(data: bytes) -> tuple[AbortedTransaction, ...]:
    """Parse an ``aborted`` object. Raises CorruptManifestError and NewerFormatError."""
    return decode(data, _AbortedDocument).transactions


def decode[Decoded: StoredDocument](data: bytes, kind: type[Decoded]) -> Decoded:
    """Parse a document. Raises CorruptManifestError and NewerFormatError."""
    try:
        version = json.decode(data, type=StoredDocument).format_version
        if version > FORMAT_VERSION:
            raise NewerFormatError(
                f"the manifest has format {version}: upgrade this node to read it"
            )
        return json.decode(data, type=kind)
    except (DecodeError, UnicodeDecodeError) as error:
        raise CorruptManifestError(str(error)) from None


def page_ref(name: str, page: ManifestPage, data: bytes) -> PageRef:
    """Return the reference to a page whose encoded form is ``data``."""
    segments = page.segments
    total = total_of(segments, segments[0].base_offset, segments[-1].end_offset)
    return PageRef(page=ObjectRef.of(name, data), segment_count=len(segments), **asdict(total))


def pointer_to(head: ManifestHead, data: bytes) -> ArchivePointer:
    """Return the pointer to a head whose encoded form is ``data``."""
    total = total_of(head.spans, head.start_offset, head.end_offset)
    epochs = head.segments[-1].epochs if head.segments else ()
    return ArchivePointer(
        head=head.name,
        head_bytes=len(data),
        head_crc32c=google_crc32c.value(data),
        sequence=head.sequence,
        leader_epoch=head.leader_epoch,
        start_offset=head.start_offset,
        end_offset=head.end_offset,
        last_epoch=max((epoch for epoch, start in epochs if start < head.end_offset), default=0),
        segment_count=len(head.segments) + sum(page.segment_count for page in head.pages),
        size_bytes=total.size_bytes,
        record_bytes=total.record_bytes,
        max_timestamp_ms=total.max_timestamp_ms,
        append_timestamp_ms=total.append_timestamp_ms,
        oldest_ms=total.oldest_ms,
    )


def total_of(spans: Sequence[ManifestSpan], base_offset: int, end_offset: int) -> ManifestSpan:
    """Return the totals of the spans that cover a range of offsets."""
    oldest = [span.oldest_ms for span in spans if span.oldest_ms is not None]
    return ManifestSpan(
        base_offset=base_offset,
        end_offset=end_offset,
        size_bytes=sum(span.size_bytes for span in spans),
        record_bytes=sum(span.record_bytes for span in spans),
        max_timestamp_ms=max((span.max_timestamp_ms for span in spans), default=NO_TIMESTAMP_MS),
        append_timestamp_ms=max(
            (span.append_timestamp_ms for span in spans), default=NO_TIMESTAMP_MS
        ),
        oldest_ms=min(oldest, default=None) if len(oldest) == len(spans) else None,
        periods_ms=union([span.periods_ms for span in spans]),
    )
