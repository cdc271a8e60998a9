"""Changes the manifest of one partition during one leader epoch.

Objects never change, so each change writes a new head. For example, to add a segment to head 7, the
leader uploads the segment and then head 8, and asks the controller to move the partition's pointer
from 7 to 8. The controller rejects this *commit* if the pointer or the leader has changed, which
fences a deposed leader. Only then does the leader *publish* head 8, by copying it to the folder
that SQL engines read.

A published head that this cluster has not committed is therefore evidence of another writer, and
raises ConflictError.
"""

from collections.abc import AsyncIterator

import structlog
from msgspec.structs import replace

from millstream_metadata.archive import ArchivePointer
from millstream_metadata.topics.tiering import is_tiered
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.broker.rules.conflicts import (
    ConflictError,
    LogHistory,
    contradiction,
    foreign_heads,
)
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.manifests.changes import ManifestChange, ManifestLimits
from millstream_server.archive.manifests.format import ArchivedSegment, ManifestHead, ObjectRef
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.broker.replicas.replica import Replica
from millstream_server.cluster.archive_calls import PointerCommit

_log = structlog.get_logger()
# A head lists the garbage of at most this many commits. A sweep finds that of the others.
_SUPERSEDED_MAX = 128


def history_of(replica: Replica) -> LogHistory:
    """Return the offsets and epochs of a log. The writer thread raises the start offset before the
    other values follow, so that offset is read last."""
    log = replica.log
    epochs = log.epochs
    local_start_offset = log.local_start_offset
    return LogHistory(log.start_offset, local_start_offset, log.end_offset, epochs)


class LedManifest:
    """One task at a time uses it. Its methods raise StoreError, ServiceError and ConflictError."""

    def __init__(self, context: ArchiverContext, replica: Replica) -> None:
        self.context = context
        self.replica = replica
        self.leader_epoch = replica.state.leader_epoch
        self._cluster = context.broker.cluster
        self._archive = context.archive
        self.folder = PartitionFolder.of(self._cluster.image, *replica.log.key)
        self._archive_id = self._cluster.image.archive.archive_id
        # The head that is known to be published, and the commits whose garbage it lists.
        self._published = ""
        self._superseding: list[int] = []
        # That head's start offset, and the first commit that is known to have had it.
        self._start_offset = self._start_sequence = 0
        # The commits whose garbage has been deleted.
        self.collected: set[int] = set()
        # True if the folder may hold garbage that the manifest does not list.
        self.needs_sweep = True

    @property
    def is_led(self) -> bool:
        """True until this broker learns that the leader epoch is over, or the archive replaced."""
        replica = self.replica
        state = self._cluster.image.partition(*replica.log.key)
        return (
            state is not None
            and state.leader_epoch == replica.state.leader_epoch == self.leader_epoch
            and replica.state.leading
            and replica.online
            and self._cluster.image.archive.archive_id == self._archive_id
            and self.context.replicas.by_key.get(replica.log.key) is replica
        )

    @property
    def pointer(self) -> ArchivePointer | None:
        """The committed pointer. Only this object changes it during the leader epoch."""
        return self._cluster.image.archive.pointer(*self.replica.log.key)

    @property
    def head_name(self) -> str:
        """The name of the committed head, or an empty string."""
        return pointer.head if (pointer := self.pointer) else ""

    @property
    def is_published(self) -> bool:
        """True if SQL engines see the committed manifest."""
        return self._published == self.head_name

    @property
    def next_offset(self) -> int:
        """The first offset that is neither archived nor deleted."""
        pointer = self.pointer
        return max(
            self.replica.log.start_offset,
            pointer.end_offset if pointer and pointer.segment_count else 0,
        )

    @property
    def awaits_restore(self) -> bool:
        """True while the records between the archive and the disk are only in a restore source."""
        log = self.replica.log
        is_restoring = self._cluster.image.backups.source(*log.key) is not None
        return is_restoring and log.local_start_offset > self.next_offset

    @property
    def history(self) -> LogHistory:
        """The leader's log."""
        return history_of(self.replica)

    @property
    def is_tiered(self) -> bool:
        """False once tiering is switched off. Unlike the replica's settings, this is always as
        current as the pointer."""
        topic = self._cluster.image.topics.get(self.folder.topic_id)
        return topic is None or is_tiered(topic.configs)

    @property
    def stores_deleted_records(self) -> bool:
        """True while objects may hold records below the log start offset."""
        pointer = self.pointer
        start_offset = self.replica.log.start_offset
        if pointer is None or not start_offset:
            return False
        if pointer.start_offset < min(start_offset, pointer.end_offset):
            return True
        return pointer.start_offset != self._start_offset or any(
            sequence <= self._start_sequence for sequence in self.uncollected
        )

    @property
    def uncollected(self) -> list[int]:
        """The published commits whose garbage has not been deleted."""
        return [sequence for sequence in self._superseding if sequence not in self.collected]

    def contradiction(self) -> str:
        """Return why the log cannot continue the archive, or an empty string."""
        if not self.is_tiered or self.awaits_restore:
            return ""
        return contradiction(self.history, self.pointer)

    def check_led(self) -> None:
        """Raise ServiceError if the leader epoch is over."""
        if not self.is_led:
            raise ServiceError(Reason.NOT_LEADER, "this broker no longer leads the partition")

    def new_stem(self, previous: ManifestHead | None) -> ObjectStem:
        """Return a name for objects that enter the manifest with the successor of a head."""
        sequence = previous.sequence if previous else 0
        return ObjectStem.new(sequence + 1, self.leader_epoch, self.context.random)

    async def head(self) -> ManifestHead | None:
        """Return the committed head."""
        self.check_led()
        pointer = self.pointer
        if pointer is None:
            return None
        try:
            return await self._archive.manifests.head(self.folder, pointer)
        except StoreError as error:
            if error.cause not in LOST or not await self._restore_head(pointer):
                raise
        return await self._archive.manifests.head(self.folder, pointer)

    async def _restore_head(self, pointer: ArchivePointer) -> bool:
        """Replace a lost head with its published copy. Return False if that is lost too."""
        if pointer.head not in await self.check():
            return False
        data = await self._archive.store.get(self.folder.published_key(pointer.head))
        if ObjectRef.of(pointer.head, data).crc32c != pointer.head_crc32c:
            return False
        key = self.folder.key(pointer.head)
        await self._archive.store.put(key, data)
        _log.warning("a missing or corrupt manifest was restored from its copy", path=key)
        return True

    async def segments(
        self, head: ManifestHead | None, start_offset: int = 0, end_offset: int | None = None
    ) -> AsyncIterator[ArchivedSegment]:
        """Yield the entries of a manifest that overlap a range of offsets."""
        if head is not None:
            manifests = self._archive.manifests
            async for segment in manifests.segments(self.folder, head, start_offset, end_offset):
                yield segment

    async def list_published(self) -> list[str]:
        """Check that the archive is this cluster's, and list the partition's published folder."""
        await self._archive.confirm()
        published = await self.context.names_in(self.folder.published_path)
        if foreign_heads(published, self.head_name):
            await self._cluster.read_barrier()  # A successor of this leader may have written them.
        self.check_led()
        return published

    async def check(self) -> list[str]:
        """Check that this leader may change the archive now. Return ``list_published``."""
        published = await self.list_published()
        if foreign := foreign_heads(published, self.head_name):
            raise ConflictError(
                f"this cluster has no record of {self.folder.published_key(foreign[-1])}, so its "
                "data was restored from an older copy, or a copy of it uses the same archive"
            )
        if reason := self.contradiction():
            raise ConflictError(reason)
        return published

    async def change(self, head: ManifestHead | None, change: ManifestChange) -> None:
        """Commit and publish a change of the committed head. Its segments must be uploaded."""
        await self.check()
        left = self.uncollected
        self.needs_sweep |= len(left) > _SUPERSEDED_MAX
        forgotten = frozenset((*self.collected, *left[:-_SUPERSEDED_MAX]))
        await self.commit(head, replace(change, forgotten=forgotten), self.new_stem(head))

    async def commit(
        self,
        head: ManifestHead | None,
        change: ManifestChange,
        stem: ObjectStem,
        *,
        resumes: bool = False,
    ) -> None:
        """Write, commit and publish a manifest, without checking for conflicts."""
        context = self.context
        folder = self.folder
        previous = self.head_name
        limits = ManifestLimits(context.config.head_segments, context.config.page_segments)
        revision = await self._archive.manifests.revise(
            folder, head, change, stem, context.clock.wall_ms(), limits
        )
        for name, data in revision.objects.items():
            await self._archive.store.put(folder.key(name), data)
        self.check_led()
        await context.commits.commit(
            PointerCommit(
                *self.replica.log.key, previous, revision.pointer, resumes, self._archive_id
            )
        )
        context.progress.uploaded_segments += len(change.segments)
        await self._publish(revision.head, revision.objects[revision.head.name])

    async def publish(self) -> None:
        """Publish the committed head, unless the leader that committed it has done so."""
        published = await self.check()
        head = await self.head()
        if head is None:
            return
        if head.name in published:
            self._note_published(head)
        else:
            await self._publish(head, await self._archive.store.get(self.folder.key(head.name)))

    async def _publish(self, head: ManifestHead, data: bytes) -> None:
        self.check_led()
        await self._archive.store.put(self.folder.published_key(head.name), data)
        self._note_published(head)

    def _note_published(self, head: ManifestHead) -> None:
        self._published = head.name
        if head.start_offset != self._start_offset:
            self._start_offset = head.start_offset
            self._start_sequence = head.sequence
        self._superseding = [superseded.sequence for superseded in head.superseded]
        self.collected.intersection_update(self._superseding)
