"""Looks for lost and cold objects before a reader needs them, and completes repairs."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count

import structlog

from millstream_protocol.errors import ServiceError
from millstream_server.archive.broker.repairs.losses import report_if_lost
from millstream_server.archive.broker.repairs.offers import receive_offers
from millstream_server.archive.broker.rules.samples import sample_indexes
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.manifests.names import PartitionFolder, root_of
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
_SAMPLED_ENTRIES_MAX = 64


class ObjectWatcher:
    """Reads one byte of the oldest objects of one partition per sample. A lifecycle rule
    applies to all partitions alike, so the first sample after it has acted shows its effect."""

    def __init__(self, context: ArchiverContext) -> None:
        self._context = context
        self._cluster = context.broker.cluster
        self._archive = context.archive
        self._interval_s = context.config.watch_interval_ms / 1000
        self._has_cold_objects = False

    async def run(self) -> None:
        """Work until the task is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._update_backup(), name="broker-repairs-backup")
            for number in count():
                await asyncio.sleep(self._interval_s)
                if self._archive.usable:
                    await self._watch(number)

    async def _watch(self, number: int) -> None:
        checks: list[Callable[[], Awaitable[None]]] = [self._receive_offers]
        sample, watches_since = divmod(number, self._context.config.watches_per_sample)
        if not watches_since:
            checks += partial(self._sample_archive, sample), partial(self._sample_backup, sample)
        checks += (partial(self._read, key) for key in sorted(self._archive.store.cold_keys))
        for check in checks:
            # The store records cold objects, and the check of the marker reports an outage.
            with suppress(StoreError, StorageError, ServiceError):
                await check()
        cold_keys = self._archive.store.cold_keys
        if cold_keys and not self._has_cold_objects:
            _log.error("archived objects are in a cold storage class", path=min(cold_keys))
        self._has_cold_objects = bool(cold_keys)

    def _led_keys(self) -> list[LogKey]:
        pointers = self._cluster.image.archive.pointers
        return [key for key in self._context.progress.partitions if key in pointers]

    async def _receive_offers(self) -> None:
        if len(self._cluster.image.nodes) > 1 and self._led_keys():
            await receive_offers(self._context)

    async def _read(self, key: str) -> None:
        await self._archive.store.get_range(key, 0, 1)

    async def _sample_archive(self, number: int) -> None:
        image = self._cluster.image
        keys = self._led_keys()
        if not keys:
            return
        key = keys[number % len(keys)]
        folder = PartitionFolder.of(image, *key)
        log = self._context.replicas.find(*key).log
        head = await self._archive.manifests.head(folder, image.archive.pointers[key])
        oldest = await _oldest(self._archive.manifests.segments(folder, head, log.start_offset))
        for index in sample_indexes([segment.parquet.size_bytes for segment in oldest]):
            segment = oldest[index]
            try:
                await self._read(folder.key(segment.parquet.name))
            except StoreError as error:
                if error.cause not in LOST:
                    raise
                offset = max(segment.base_offset, log.start_offset)
                if offset >= log.local_start_offset:
                    self._context.suspects.add(key, segment.names)
                else:
                    await report_if_lost(self._context, key, offset)

    async def _sample_backup(self, number: int) -> None:
        """The topics that are not tiered have old objects only in the continuous backup."""
        context = self._context
        image = self._cluster.image
        if context.maintainer_id != context.broker.node_id:
            return
        point = await context.pins.point(image.backups.commit)
        partitions = point.partitions(root_of(image)) if point else ()
        filled = [(folder, backup) for folder, backup in partitions if backup.size_bytes]
        if not filled:
            return
        folder, backup = filled[number % len(filled)]
        manifest = await context.pins.loader.manifest(folder, backup.manifest)
        oldest = await _oldest(context.pins.loader.entries(folder, manifest))
        refs = [entry.objects[0] for entry in oldest if entry.objects]
        for index in sample_indexes([ref.size_bytes for ref in refs]):
            key = folder.key(refs[index].name)
            try:
                await self._read(key)
            except StoreError as error:
                if error.cause not in LOST:
                    raise
                context.suspects.backup_keys.add(key)

    async def _update_backup(self) -> None:
        """Take a backup point after a repair, so that the backup refers to the new objects."""
        is_outdated = self._context.suspects.backup_is_outdated
        while True:
            await is_outdated.wait()
            is_outdated.clear()
            try:
                await self._context.broker.backups.run_now()
            except ServiceError:  # The backup's own health reports the cause.
                is_outdated.set()
                await asyncio.sleep(self._interval_s)


async def _oldest[T](entries: AsyncIterator[T]) -> list[T]:
    oldest = []
    async for entry in entries:
        oldest.append(entry)
        if len(oldest) == _SAMPLED_ENTRIES_MAX:
            break
    return oldest
