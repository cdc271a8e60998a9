"""Reads a partition's archived segments before a replica evicts its own, which may be the last.

The upload was verified, but that was days ago. A lifecycle rule, an incomplete move or a failing
disk may have removed or changed an object since. Each replica therefore compares the manifest and
the objects with their checksums, and evicts only the offsets that have just passed.
"""

import asyncio
from collections.abc import Callable

import structlog
from msgspec import Struct

from millstream.shared.backoff import Backoff
from millstream_metadata.archive import ArchivePointer
from millstream_protocol.errors import ServiceError
from millstream_server.archive.broker.repairs.offers import send_offer
from millstream_server.archive.broker.repairs.rebuilder import SegmentRebuilder
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.state.suspects import RepairOffer
from millstream_server.archive.integrity import check_object, find_defect
from millstream_server.archive.manifests.format import (
    ArchivedSegment,
    ManifestHead,
    ObjectRef,
    StoredDocument,
    decode_head,
    decode_page,
    encode,
)
from millstream_server.archive.manifests.loader import between
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.tiers import archived_end
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
_PARTITIONS_AT_ONCE = 4
# How long a passed check allows evictions, and how long an idle partition is remembered.
_VALID_MS = 60_000


class _ManifestChangedError(Exception):
    """An object is missing because a commit has replaced it, so the check begins again."""


class _CheckProgress(Struct):
    """The checks of one replica in one archive."""

    replica: Replica
    archive_id: str
    retry: Backoff
    wanted_end: int = 0
    wanted_ms: int = 0
    # The archive had the local records below this offset at this time.
    checked_end: int = 0
    checked_ms: int = 0
    is_queued: bool = False
    offer: RepairOffer | None = None

    def valid_end(self, now_ms: int) -> int:
        return self.checked_end if now_ms - self.checked_ms <= _VALID_MS else 0


class EvictionChecks:
    """Runs on the event loop. Evictions never wait for the archive: they ask again later."""

    def __init__(self, context: ArchiverContext) -> None:
        self._context = context
        self._cluster = context.broker.cluster
        self._archive = context.archive
        self._progress: dict[LogKey, _CheckProgress] = {}
        self._queue: asyncio.Queue[_CheckProgress] = asyncio.Queue()

    def checked_end(self, key: LogKey, wanted_end: int) -> int:
        """Return the offset, up to ``wanted_end``, below which the archive is known to be intact.
        Begin to check the rest."""
        replica = self._context.replicas.by_key.get(key)
        if replica is None:
            return 0
        now_ms = self._context.clock.monotonic_ms()
        archive_id = self._cluster.image.archive.archive_id
        progress = self._progress.get(key)
        if progress is None or progress.replica is not replica or progress.archive_id != archive_id:
            progress = _CheckProgress(replica, archive_id, Backoff(self._context.interval_ms))
            self._progress[key] = progress
        progress.wanted_end = wanted_end
        progress.wanted_ms = now_ms
        valid_end = progress.valid_end(now_ms)
        may_begin = self._archive.usable and now_ms >= progress.retry.retry_at_ms
        if valid_end < wanted_end and may_begin and not progress.is_queued:
            progress.is_queued = True
            self._queue.put_nowait(progress)
        return min(valid_end, wanted_end)

    async def run(self) -> None:
        """Perform the checks until the task is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for _ in range(_PARTITIONS_AT_ONCE):
                tasks.create_task(self._work(), name="broker-checks-before-evicting")
            while True:
                await asyncio.sleep(self._context.interval_ms / 1000)
                self._report()

    def _report(self) -> None:
        now_ms = self._context.clock.monotonic_ms()
        self._progress = {
            key: progress
            for key, progress in self._progress.items()
            if progress.is_queued or now_ms - progress.wanted_ms <= _VALID_MS
        }
        self._context.progress.failed_checks = {
            key: progress.retry.reason
            for key, progress in self._progress.items()
            if progress.retry.reason
            and progress.replica.log.local_start_offset < progress.wanted_end
        }

    async def _work(self) -> None:
        while True:
            progress = await self._queue.get()
            try:
                await self._check(progress)
            except _ManifestChangedError:
                pass
            except Exception as error:  # noqa: BLE001 - one partition must not stop the others
                state = progress.replica.state
                self._context.note_failure(
                    progress.retry,
                    "the check before an eviction",
                    error,
                    topic=state.topic,
                    partition=state.number,
                )
            else:
                progress.retry.reset()
            progress.is_queued = False

    async def _check(self, progress: _CheckProgress) -> None:
        clock = self._context.clock
        log = progress.replica.log
        await self._archive.confirm()
        image = self._cluster.image
        pointer = image.archive.pointer(*log.key)
        if pointer is None or image.archive.archive_id != progress.archive_id:
            return
        folder = PartitionFolder.of(image, *log.key)
        start_offset = max(log.local_start_offset, progress.valid_end(clock.monotonic_ms()))
        offsets = range(start_offset, progress.wanted_end)
        head = await self._check_manifest(folder, pointer, offsets)
        segments = self._archive.manifests.segments(folder, head, offsets.start, offsets.stop)
        async for segment in segments:
            defect = await find_defect(self._archive.store, folder, segment)
            if defect is not None:
                raise await self._request_repair(progress, folder, segment, defect)
            progress.checked_end = segment.end_offset
            progress.checked_ms = clock.monotonic_ms()

    async def _check_manifest(
        self, folder: PartitionFolder, pointer: ArchivePointer, offsets: range
    ) -> ManifestHead:
        """Check the head, and the pages of some offsets. The cache would hide their loss."""
        ref = ObjectRef(pointer.head, pointer.head_bytes, pointer.head_crc32c)
        await self._check_document(folder, pointer, ref, decode_head)
        head = await self._archive.manifests.head(folder, pointer)
        for page in between(head.pages, offsets.start, offsets.stop):
            await self._check_document(folder, pointer, page.page, decode_page)
        return head

    async def _check_document(
        self,
        folder: PartitionFolder,
        pointer: ArchivePointer,
        ref: ObjectRef,
        decode: Callable[[bytes], StoredDocument],
    ) -> None:
        """Write a lost head or page again if it is cached. It has no records that could have been
        erased, so any replica may do that."""
        try:
            await check_object(self._archive.store, folder, ref)
        except StoreError as error:
            if error.cause not in LOST:
                raise
            if await self._current_pointer(folder) != pointer:
                raise _ManifestChangedError from None
            # Without the cache, the leader restores a head from its copy, or reports the loss.
            self._context.suspects.add(LogKey(folder.topic_id, folder.partition), [ref.name])
            data = encode(await self._archive.manifests.load(folder, ref, decode))
            if ObjectRef.of(ref.name, data) != ref:
                raise
            await self._archive.store.put(folder.key(ref.name), data)
            _log.warning("a missing or corrupt manifest was written again", reason=str(error))

    async def _current_pointer(self, folder: PartitionFolder) -> ArchivePointer | None:
        """Return the newest pointer, which tells a lost object from one that was superseded."""
        await self._archive.confirm()  # An unmounted share has lost nothing.
        image = await self._cluster.read_barrier()
        return image.archive.pointer(folder.topic_id, folder.partition)

    async def _request_repair(
        self,
        progress: _CheckProgress,
        folder: PartitionFolder,
        segment: ArchivedSegment,
        defect: StoreError,
    ) -> StoreError:
        """Have a lost segment replaced, and return the error that describes the next step."""
        replica = progress.replica
        manifests = self._archive.manifests
        pointer = await self._current_pointer(folder)
        if pointer is None:
            raise _ManifestChangedError
        head = await manifests.head(folder, pointer)
        if await manifests.segment_at(folder, head, segment.base_offset) != segment:
            raise _ManifestChangedError
        offsets = range(max(segment.base_offset, replica.log.start_offset), segment.end_offset)
        local_start_offset = replica.log.local_start_offset
        if offsets.start < local_start_offset:
            return StoreError(
                defect.cause,
                f"{defect}, and the broker has only a part of its records; restore the object, or "
                "delete the other part and all older records with `millstream topic trim "
                f"{folder.topic} -p {folder.partition} -o {local_start_offset}`",
            )
        if replica.state.leading:
            self._context.suspects.add(replica.log.key, segment.names)
        elif offsets and offsets.stop <= archived_end(self._context.broker, replica):
            try:
                await self._offer(progress, folder, head, segment, offsets)
            except (StorageError, ServiceError, OSError) as error:
                return StoreError(defect.cause, f"{defect}, and cannot be replaced yet: {error}")
        return StoreError(defect.cause, f"{defect}; its records are being uploaded again")

    async def _offer(
        self,
        progress: _CheckProgress,
        folder: PartitionFolder,
        head: ManifestHead,
        lost: ArchivedSegment,
        offsets: range,
    ) -> None:
        """Upload a follower's records, unless the upload of an earlier attempt still exists."""
        context = self._context
        replica = progress.replica
        offer = progress.offer
        if (
            offer is None
            or offer.replaces != lost.parquet.name
            or await find_defect(self._archive.store, folder, offer.segment)
        ):
            # No later manifest accepts this sequence number, so a sweep deletes the objects.
            stem = ObjectStem.new(head.sequence, replica.state.leader_epoch, context.random)
            segment = await SegmentRebuilder(context, folder, replica.log).rebuild(offsets, stem)
            offer = progress.offer = RepairOffer(replaces=lost.parquet.name, segment=segment)
        await send_offer(context, folder, offer)
