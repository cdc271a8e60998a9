"""A backup point: the metadata and the partition manifests of one cut.

A restore reads a point without any reference to it, so the object begins with its own checksum:
``{"crc32c": 123, "point": {…}}``.
"""

from collections.abc import Iterator, Sequence
from typing import Annotated

import google_crc32c
from msgspec import UNSET, Meta, Raw, Struct, UnsetType
from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_metadata.image_codec import CorruptImageError, decode_image
from millstream_metadata.metadata_version import NewerMetadataError
from millstream_server.archive.manifests.format import (
    CorruptManifestError,
    ObjectRef,
    StoredDocument,
    decode,
    encode,
)
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.storage.model.log_key import LogKey


class PartitionBackup(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A manifest, and enough of its content to see without a request whether it is current."""

    partition: int
    manifest: ObjectRef
    start_offset: int
    log_start_offset: int
    end_offset: int
    # The leader epoch of the last record, or 0.
    last_epoch: int = 0
    size_bytes: int = 0
    record_bytes: int = 0
    append_timestamp_ms: int = 0
    has_open_transactions: bool = False
    erasure: int = 0
    # The head of the archive whose segments have replaced entries.
    archive_head: str = ""
    # When the oldest records that can expire next were deleted from the log.
    trimmed_ms: int | None = None
    # For a compacted log: when it was last copied as a whole, and the size of the batches from its
    # log start offset on.
    recopied_ms: int | None = None
    live_bytes: int = 0
    # If the partition missed this point's cut, the time of the last cut that included it.
    stale_since_ms: int | None = None
    # True if the copy stopped before the cut. It can be continued, but cannot enter a point.
    is_partial: bool = False


class TopicBackup(Struct, frozen=True, kw_only=True):
    """A topic's manifests. A partition that was never copied has none."""

    name: str
    topic_id: Annotated[str, Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    # The exported settings, which outlive the topic.
    settings: bytes = b""
    partitions: tuple[PartitionBackup, ...] = ()
    # The first cut at which the topic no longer existed.
    deleted_ms: int | None = None

    def folder(self, root: str, partition: int) -> PartitionFolder:
        """Return the location of a partition's objects."""
        return PartitionFolder(root, self.name, bytes.fromhex(self.topic_id), partition)

    def key(self, partition: int) -> LogKey:
        """Return the key of a partition's log."""
        return LogKey(bytes.fromhex(self.topic_id), partition)


class SchemasBackup(Struct, frozen=True):
    """An object with the encoded schema registry."""

    data: ObjectRef
    digest: str


class PointPosition(Struct, frozen=True):
    """Orders the points of one backup, whose times decrease if the clock jumps back."""

    # Zero: there is no point, or a release up to 0.5.0 has stored only its time.
    sequence: int
    cut_ms: int

    def precedes(self, other: "PointPosition") -> bool:
        """Return True if this point was taken before the other one."""
        if self.sequence and other.sequence:
            return self.sequence < other.sequence
        return self.cut_ms < other.cut_ms

    def is_covered_by(self, other: "PointPosition") -> bool:
        """Return True for the same point or an earlier one. A clone's point can have the same
        sequence number, so the time identifies a point."""
        return self.cut_ms == other.cut_ms or self.precedes(other)


class BackupPoint(StoredDocument, frozen=True, kw_only=True):
    """Everything that a restore needs."""

    cluster_id: str
    sequence: int
    cut_ms: int
    # The exported metadata.
    metadata: bytes
    topics: tuple[TopicBackup, ...]
    # Unset if the cluster has no schemas. Also unset if a command of release 0.6.0 or older has
    # taken the point, whose schemas are then part of its metadata.
    schemas: SchemasBackup | UnsetType = UNSET

    @property
    def position(self) -> PointPosition:
        """The position among the backup's points."""
        return PointPosition(self.sequence, self.cut_ms)

    def decode_timeline(self) -> Timeline:
        """Return the time of the cut with the clock's jumps. Unreadable metadata has none."""
        try:
            return Timeline(self.cut_ms, decode_image(self.metadata).clock.jumps)
        except CorruptImageError, NewerMetadataError:
            return Timeline(self.cut_ms)

    def partitions(self, root: str) -> Iterator[tuple[PartitionFolder, PartitionBackup]]:
        """Yield all partitions, including those of deleted topics."""
        for topic in self.topics:
            for backup in topic.partitions:
                yield topic.folder(root, backup.partition), backup

    def has_applied(self, erasure: int) -> bool:
        """Return True if no manifest has records of the erasures up to this number."""
        return all(
            backup.erasure >= erasure for topic in self.topics for backup in topic.partitions
        )


def backups_by_key(point: BackupPoint | None) -> dict[LogKey, PartitionBackup]:
    """Return the manifests of a point, including those of deleted topics."""
    return {
        topic.key(backup.partition): backup
        for topic in (point.topics if point else ())
        for backup in topic.partitions
    }


def with_deleted_topics(
    previous: BackupPoint | None, topics: Sequence[TopicBackup], now: Timeline, retention_ms: int
) -> tuple[TopicBackup, ...]:
    """Return ``topics``, and the other topics of the previous point that have not expired."""
    listed = {topic.topic_id for topic in topics}
    kept = list(topics)
    for topic in previous.topics if previous else ():
        deleted_ms = now.wall_ms if topic.deleted_ms is None else topic.deleted_ms
        if topic.topic_id not in listed and now.age_ms(deleted_ms) < retention_ms:
            kept.append(replace(topic, deleted_ms=deleted_ms))
    return tuple(kept)


class _PointEnvelope(StoredDocument, frozen=True, kw_only=True):
    crc32c: int
    point: Raw


def encode_point(point: BackupPoint) -> bytes:
    """Return the content of a point's object."""
    data = encode(point)
    return encode(_PointEnvelope(crc32c=google_crc32c.value(data), point=Raw(data)))


def decode_point(data: bytes) -> BackupPoint:
    """Parse a point. Raises CorruptManifestError and NewerFormatError."""
    envelope = decode(data, _PointEnvelope)
    content = bytes(envelope.point)
    if google_crc32c.value(content) != envelope.crc32c:
        raise CorruptManifestError("its checksum does not match")
    return decode(content, BackupPoint)
