"""Applies retention.ms and retention.bytes to the archived part of a log."""

from msgspec.structs import replace

from millstream_server.archive.broker.rules.expiry import SegmentExpiry
from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.manifests.format import ArchivedSegment
from millstream_server.broker.replicas.unsealed import lasting_bytes
from millstream_server.storage.model.config import LogConfig


class ArchiveRetention:
    """Raises the log start offset, which ``ManifestTrimmer`` then applies to the manifest."""

    def __init__(self, manifest: LedManifest) -> None:
        self._manifest = manifest
        self._context = manifest.context
        self._replica = manifest.replica
        # When retention was last applied, and with which settings.
        self._applied_ms = 0
        self._applied: LogConfig | None = None
        # While the oldest entry is retained, a check needs no request.
        self._oldest: ArchivedSegment | None = None

    def is_due(self, now_ms: int) -> bool:
        """Return True at each retention interval, and after a change of the settings."""
        broker = self._context.broker
        pointer = self._manifest.pointer
        defaults = broker.cluster.retention
        if pointer is None or not pointer.segment_count:
            return False
        if defaults.needs_inspection and not defaults.is_inspected:
            return False
        is_time = now_ms - self._applied_ms >= broker.config.retention_interval_ms
        return is_time or self._applied != self._replica.log.config

    async def run(self) -> None:
        """Delete the expired records from the log."""
        log = self._replica.log
        config = self._replica.log.config
        start_offset = await self._due_start(config)
        if (expiry_end := self._replica.expiry_end()) is not None and expiry_end < start_offset:
            start_offset = max(
                expiry_end, await self._due_start(replace(config, retention_ms=None))
            )
        start_offset = min(start_offset, self._replica.retention_end())
        if start_offset > log.start_offset:
            await self._manifest.check()
            if log.config != config:
                return
            await self._context.offsets.delete_in_isr(self._replica, start_offset)
        self._applied = config
        self._applied_ms = self._context.clock.monotonic_ms()

    async def _due_start(self, config: LogConfig) -> int:
        context = self._context
        manifest = self._manifest
        pointer = self._manifest.pointer
        if pointer is None or (config.retention_ms is None and config.retention_bytes is None):
            return 0
        local_bytes = self._replica.log.retention.bytes_from(
            pointer.end_offset, lasting_bytes(context.broker, self._replica)
        )
        limits = config, pointer.size_bytes + local_bytes, context.clock.timeline()
        oldest = self._oldest
        if (
            oldest
            and oldest.base_offset == pointer.start_offset
            and not SegmentExpiry(*limits).add(oldest)
        ):
            return 0
        manifests = context.archive.manifests
        folder = manifest.folder
        head = await manifests.head(folder, pointer)
        self._oldest = await manifests.segment_at(folder, head, head.start_offset)
        expiry = SegmentExpiry(*limits)
        async for segment in manifest.segments(head):
            if not expiry.add(segment):
                break
        return expiry.start_offset
