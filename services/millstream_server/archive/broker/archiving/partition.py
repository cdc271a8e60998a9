"""Runs the archiving of one partition during one leader epoch.

The work consists of *steps*, such as uploading and trimming, each with the methods ``is_due`` and
``run``. For example, when retention has raised the log start offset, the trimmer becomes due and
commits a shorter manifest, whose garbage makes the collector due a grace period later. To add a
kind of work, write such a class and list it in ``PartitionArchiver._begin``.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

import structlog

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.broker.archiving.garbage_collector import ArchiveGarbageCollector
from millstream_server.archive.broker.archiving.history_uploader import HistoryUploader
from millstream_server.archive.broker.archiving.retention import ArchiveRetention
from millstream_server.archive.broker.archiving.segment_eraser import SegmentEraser
from millstream_server.archive.broker.archiving.trimmer import ManifestTrimmer
from millstream_server.archive.broker.archiving.uploader import SegmentUploader
from millstream_server.archive.broker.repairs.repairer import SegmentRepairer
from millstream_server.archive.broker.rules.conflicts import ConflictError
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.state.presences import DeletionsSuspendedError
from millstream_server.archive.broker.writing.conflict_resolution import resume
from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.broker.writing.salvage import find_loss
from millstream_server.archive.manifests.format import CorruptManifestError
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.broker.features.archive import ArchiveStatus
from millstream_server.broker.replicas.replica import Replica
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.model.errors import LogGoneError, StorageError

_log = structlog.get_logger()


class _ArchivingStep(NamedTuple):
    """A kind of work. Each backs off by itself, so that a failing trim does not stop uploads."""

    name: str
    is_due: Callable[[int], bool]
    run: Callable[[], Awaitable[None]]
    retry: Backoff


class PartitionArchiver:
    """Runs one step at a time, so every step begins with the current manifest."""

    def __init__(self, context: ArchiverContext, replica: Replica) -> None:
        self._context = context
        self._replica = replica
        self._names = {"topic": replica.state.topic, "partition": replica.state.number}
        self._checked_sightings = context.presences.copies.sightings
        self._working = asyncio.Lock()
        self._begin()

    def _begin(self) -> None:
        self.manifest = manifest = LedManifest(self._context, self._replica)
        self._conflict = ""
        # Unlike a conflict, a lost manifest lets the steps retry, because it may be restored.
        self._loss = ""
        self._uploader = SegmentUploader(manifest)
        self._eraser = SegmentEraser(manifest)
        retention = ArchiveRetention(manifest)
        trimmer = ManifestTrimmer(manifest)
        collector = ArchiveGarbageCollector(manifest)
        history = HistoryUploader(manifest)
        repairer = SegmentRepairer(manifest)
        steps = (
            ("publishing", self._is_publishing_due, self._publish),
            ("restoring", history.is_due, history.run),
            ("repairing", repairer.is_due, repairer.run),
            ("uploading", self._uploader.is_due, self._uploader.run),
            ("retention", retention.is_due, retention.run),
            ("trimming", trimmer.is_due, trimmer.run),
            ("deleting unused objects", collector.is_due, collector.run),
        )
        self._steps = tuple(
            _ArchivingStep(name, is_due, run, Backoff(self._context.interval_ms))
            for name, is_due, run in steps
        )

    def _is_publishing_due(self, _now_ms: int) -> bool:
        """A copy of the cluster may have removed the published head, or published its own."""
        is_checked = self._checked_sightings == self._context.presences.copies.sightings
        return not (is_checked and self.manifest.is_published)

    async def _publish(self) -> None:
        sightings = self._context.presences.copies.sightings
        await self.manifest.publish()
        self._checked_sightings = sightings

    def inspect(self) -> ArchiveStatus:
        """Return the partition's status. This needs no I/O, so it also works while a step hangs."""
        context = self._context
        manifest = self.manifest
        log = self._replica.log
        pointer = manifest.pointer
        now_ms = context.clock.monotonic_ms()
        is_tiered = self._replica.settings.tiering
        if reason := manifest.contradiction():
            self._stop(reason)
        self._uploader.observe(now_ms)
        if not any(step.retry.reason for step in self._steps):
            self._loss = ""
        errors = [str(context.archive.problem or ""), *(step.retry.reason for step in self._steps)]
        if self._working.locked():
            errors.append(context.commits.error)
        return ArchiveStatus(
            archived_bytes=pointer.size_bytes if pointer else 0,
            archived_end_offset=pointer.end_offset if pointer else 0,
            backlog_bytes=log.retention.bytes_from(manifest.next_offset, None) if is_tiered else 0,
            backlog_ms=self._uploader.appended.age_ms(now_ms) if is_tiered else 0,
            overdue_ms=self._uploader.overdue.age_ms(now_ms),
            is_paused=self._replica.settings.uploads_paused,
            stores_deleted_records=manifest.stores_deleted_records,
            error=next(filter(None, errors), ""),
            conflict=self._conflict or self._loss,
        )

    def has_work(self) -> bool:
        """Return True if a step is due, and none is running."""
        return not self._working.locked() and self._has_due_step()

    def _has_due_step(self) -> bool:
        return self._may_work() and any(map(self._is_due, self._steps))

    def _may_work(self) -> bool:
        return not self._conflict and self._context.archive.usable and self.manifest.is_led

    def _is_due(self, step: _ArchivingStep) -> bool:
        now_ms = self._context.clock.monotonic_ms()
        if step is not self._steps[0] and not self.manifest.is_published:
            return False
        if not step.is_due(now_ms):
            step.retry.reset()
            return False
        return now_ms >= step.retry.retry_at_ms

    async def work(self) -> None:
        """Run the steps that are due, for as long as they change the manifest."""
        async with self._working:
            head_name = None
            while head_name != self.manifest.head_name and self._has_due_step():
                head_name = self.manifest.head_name
                async with self._context.turns:
                    for step in self._steps:
                        if self._may_work() and self._is_due(step):
                            await self._run(step)

    async def _run(self, step: _ArchivingStep) -> None:
        try:
            await step.run()
        except ConflictError as error:
            self._stop(str(error))
        except Exception as error:  # noqa: BLE001 - one partition must not stop the others
            self.manifest.needs_sweep = True
            if isinstance(error, StorageError) and not isinstance(error, LogGoneError):
                self._replica.note_failure(error)
            if self.manifest.is_led:
                self._context.note_failure(step.retry, step.name, error, **self._names)
            if isinstance(error, StoreError) and error.cause in LOST:
                with suppress(StoreError, ServiceError):
                    self._loss = await find_loss(self.manifest)
        else:
            step.retry.reset()

    def _stop(self, reason: str) -> None:
        if not self._conflict:
            self._conflict = reason
            _log.error(
                "archiving is stopped, because the archive does not match the log",
                reason=reason,
                action="make sure that no copy of this cluster uses the archive, then run "
                f"`millstream topic resume-archiving {self._replica.state.topic}`",
                **self._names,
            )

    async def resume(self) -> str:
        """Resolve the conflict, and describe the result. Return an empty string without one."""
        if not self.inspect().conflict:
            return ""
        async with self._working:
            if not self.inspect().conflict:
                return ""
            result = await resume(self.manifest)
            self.manifest.check_led()
            self._begin()
        _log.warning("archiving was resumed", reason=result, **self._names)
        return result

    async def erase(self, erased: ErasedOffsets, only_set_aside: ErasedOffsets) -> bool:
        """Trim the manifest, and remove erased records from the archived segments. Return True if
        a segment had any. Raises ServiceError."""
        async with self._working, self._context.turns:
            try:
                if self._conflict:
                    raise ConflictError(self._conflict)
                await self._publish()
                self._uploader.forget_uploads()
                trimmer = ManifestTrimmer(self.manifest)
                if trimmer.is_due(self._context.clock.monotonic_ms()):
                    await trimmer.run()
                return await self._eraser.run(erased, only_set_aside)
            except ConflictError as error:
                self._stop(str(error))
                command = f"millstream topic resume-archiving {self._replica.state.topic}"
                reason = f"archiving is stopped, because {error}; run `{command}`"
            except (
                StoreError,
                CorruptManifestError,
                StorageError,
                OSError,
                DeletionsSuspendedError,
            ) as error:
                reason = str(error)
        raise ServiceError(Reason.UNAVAILABLE, f"cannot erase from the archive yet: {reason}")
