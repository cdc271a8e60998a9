"""Backups, restores and erasures in the metadata. ``backup_metadata.proto`` documents the items."""

from collections.abc import Mapping
from copy import deepcopy

from msgspec import Struct, field
from msgspec.structs import replace

from millstream_protocol.v1 import backup_metadata_pb2 as pb

#: The number of deleted topics, and of restored ones, that the image remembers for erasures.
REMEMBERED_TOPICS_MAX = 1000


class BackupState(Struct, frozen=True):
    """Images share the messages, so they must never be modified."""

    commit: pb.BackupCommit | None = None
    #: The separate backups, by URL.
    destinations: Mapping[str, pb.BackupDestination] = field(default_factory=dict)
    origin: pb.RestoreOrigin | None = None
    #: By topic id and partition number.
    sources: Mapping[tuple[bytes, int], pb.RestoreSource] = field(default_factory=dict)
    #: By number, in ascending order.
    erasures: Mapping[int, pb.Erasure] = field(default_factory=dict)
    former_topics: tuple[pb.FormerTopic, ...] = ()
    copies: tuple[pb.TopicCopy, ...] = ()

    @classmethod
    def of(cls, record: pb.BackupsRecord) -> "BackupState":
        """Return the state in a snapshot."""
        record = deepcopy(record)  # A submessage would keep the whole snapshot in memory.
        return cls(
            record.commit if record.HasField("commit") else None,
            {item.url: item for item in record.destinations},
            record.origin if record.HasField("origin") else None,
            {(item.topic_id, item.partition): item for item in record.sources},
            {item.number: item for item in record.erasures},
            tuple(record.former_topics),
            tuple(record.copies),
        )

    def record(self) -> pb.BackupsRecord:
        """Return the state as a message. Equal states give equal messages."""
        return pb.BackupsRecord(
            commit=self.commit,
            destinations=[self.destinations[url] for url in sorted(self.destinations)],
            origin=self.origin,
            sources=[self.sources[key] for key in sorted(self.sources)],
            erasures=self.erasures.values(),
            former_topics=self.former_topics,
            copies=self.copies,
        )

    def with_former_topic(self, topic_id: bytes, name: str, partition_count: int) -> "BackupState":
        """Return the state after the deletion of a topic."""
        topic = pb.FormerTopic(topic_id=topic_id, name=name, partition_count=partition_count)
        return replace(self, former_topics=(*self.former_topics, topic)[-REMEMBERED_TOPICS_MAX:])

    def with_copy(self, topic_id: bytes, source_topic_id: bytes) -> "BackupState":
        """Return the state after a topic was restored under a new id."""
        copy = pb.TopicCopy(topic_id=topic_id, source_topic_id=source_topic_id)
        return replace(self, copies=(*self.copies, copy)[-REMEMBERED_TOPICS_MAX:])

    @property
    def restored_url(self) -> str:
        """The location of the backup that the cluster was created from, or an empty string."""
        origin = self.origin
        return f"{origin.url.rstrip('/')}/{origin.root}" if origin and origin.url else ""

    @property
    def is_importing(self) -> bool:
        """True while the cluster lacks some topics of the backup that it is created from."""
        return self.origin is not None and not self.origin.is_imported

    def source(self, topic_id: bytes, partition: int) -> pb.RestoreSource | None:
        """Return a partition's restore source, or None if it is not being restored."""
        return self.sources.get((topic_id, partition))

    def is_restoring(self, topic_id: bytes) -> bool:
        """Return True if any partition of a topic has a restore source."""
        return any(key[0] == topic_id for key in self.sources)

    @property
    def last_erasure(self) -> int:
        """The number of the newest erasure, or 0."""
        return len(self.erasures)

    def pending_erasures(self) -> list[pb.Erasure]:
        """Return the erasures that are not complete, oldest first."""
        return [
            erasure
            for erasure in self.erasures.values()
            if not (erasure.are_replicas_clean and erasure.is_backup_clean)
        ]
