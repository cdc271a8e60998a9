"""Uploads a partition's sealed segments, and replaces archived segments with merged ones.

Small sealed segments are merged on the disk, but their records must not wait for that. For example,
a quiet partition uploads the offsets 0 to 99, and later 100 to 149. Once the log has merged them
into one segment with the offsets 0 to 149, that segment is uploaded too, and replaces both entries.
"""

from millstream_server.archive.broker.rules.uploads import ArrivalTimes, upload_start
from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.broker.writing.transfers import SegmentTransfers
from millstream_server.archive.manifests.changes import ManifestChange
from millstream_server.archive.manifests.format import ArchivedSegment, ManifestHead
from millstream_server.storage.model.errors import LogChangedError
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import Segment

# A partition commits, and gives up its turn, after this many segments or bytes.
_COMMIT_SEGMENTS = 32
_COMMIT_BYTES = 64 * 1024 * 1024


class SegmentUploader:
    """A segment is due once no merge will grow it. All segments are due when the oldest has waited
    for archive.upload.ms, or when the disk needs their space."""

    def __init__(self, manifest: LedManifest) -> None:
        self._manifest = manifest
        self._context = manifest.context
        self._replica = manifest.replica
        self._transfers = SegmentTransfers(manifest)
        # The log's segments at the last inspection, and the sealed ones that may need an upload.
        self._seen: tuple[Segment, ...] = ()
        self._pending: list[SealedSegment] = []
        # The latest empty head. After tiering was switched off, every segment is pending again.
        self._emptied_by = ""
        # The segments that end at or below this offset are due.
        self._due_offset = 0
        # When the waiting records were appended, were sealed, and became due.
        self.appended = ArrivalTimes()
        self._sealed = ArrivalTimes()
        self.overdue = ArrivalTimes()
        # When there was last nothing to upload, or everything became due.
        self._flushed_ms = self._context.clock.monotonic_ms()
        # The uploads for the successor of a head, which the retry of a failed commit reuses.
        self._uploaded: dict[range, ArchivedSegment] = {}
        self._uploaded_after = ""
        self._inherit_backlog()

    def _inherit_backlog(self) -> None:
        """Date the waiting records by the log, so that restarts cannot postpone their upload."""
        log = self._replica.log
        pointer = self._manifest.pointer
        clock = self._context.clock
        offset = self._manifest.next_offset
        oldest = log.segments.holding(offset)
        since_ms = max(oldest.first_append_ms or 0, pointer.append_timestamp_ms if pointer else 0)
        age_ms = max(0, clock.wall_ms() - since_ms) if since_ms else 0
        self.appended.observe(offset, oldest.tail.next_offset, self._flushed_ms - age_ms)
        if oldest.name.is_sealed:
            age_ms = age_ms if since_ms else self._context.config.upload_ms
            self._sealed.observe(offset, oldest.tail.next_offset, self._flushed_ms - age_ms)

    def observe(self, now_ms: int) -> None:
        """Inspect the log, without I/O."""
        log = self._replica.log
        settings = self._replica.settings
        offset = self._manifest.next_offset
        self._find_pending()
        sealed_end = self._pending[-1].tail.next_offset if self._pending else 0
        self.appended.observe(offset, log.written_end_offset, now_ms)
        self._sealed.observe(offset, sealed_end, now_ms)
        if settings.uploads_paused or not settings.tiering:
            self._due_offset = 0
            self.overdue = ArrivalTimes()
            return
        # A merged segment without new records waits as long as new records would.
        waited_ms = (
            self._sealed.age_ms(now_ms) if sealed_end > offset else now_ms - self._flushed_ms
        )
        is_urgent = sealed_end > offset and self._context.broker.disk.is_tight
        if not self._pending or is_urgent or waited_ms >= self._context.config.upload_ms:
            self._due_offset = sealed_end
            self._flushed_ms = now_ms
        self._due_offset = max(self._due_offset, log.sealer.final_offset)
        self.overdue.observe(offset, self._due_offset, now_ms)

    def _find_pending(self) -> None:
        segments = self._replica.log.segments.all
        pointer = self._manifest.pointer
        if pointer and not pointer.segment_count and pointer.head != self._emptied_by:
            self._seen = ()
            self._emptied_by = pointer.head
        if segments is not self._seen:
            done = set(self._seen).difference(self._pending)
            self._seen = segments
            self._pending = [
                segment
                for segment in segments
                if isinstance(segment, SealedSegment) and segment not in done
            ]

    def is_due(self, now_ms: int) -> bool:
        """Return True if a segment is due."""
        self.observe(now_ms)
        return bool(self._pending) and self._is_ready(self._pending[0], self._manifest.next_offset)

    def _is_ready(self, segment: SealedSegment, next_offset: int) -> bool:
        end_offset = min(self._due_offset, self._replica.last_stable_offset)
        return segment.base_offset <= next_offset and segment.tail.next_offset <= end_offset

    def forget_uploads(self) -> None:
        """Discard the uploads of a failed commit, so that their objects may be deleted."""
        self._uploaded = {}

    async def run(self) -> None:
        """Upload and commit some of the segments that are due."""
        manifest = self._manifest
        log = self._replica.log
        head = await manifest.head()
        if self._uploaded_after != manifest.head_name:
            self._uploaded = {}
            self._uploaded_after = manifest.head_name
        self._find_pending()
        start_offset = max(log.start_offset, head.start_offset if head and head.segments else 0)
        next_offset = max(start_offset, head.end_offset if head and head.segments else 0)
        entries: list[ArchivedSegment] = []
        done = set()
        for segment in self._pending:
            size_bytes = sum(entry.size_bytes for entry in entries)
            is_full = len(entries) >= _COMMIT_SEGMENTS or size_bytes >= _COMMIT_BYTES
            if is_full or not self._is_ready(segment, next_offset):
                break
            local = range(max(start_offset, segment.base_offset), segment.tail.next_offset)
            if offsets := await self._offsets_to_upload(head, local, next_offset):
                entry = await self._upload(head, segment, offsets)
                if entry is None:
                    break
                entries.append(entry)
                next_offset = max(next_offset, entry.end_offset)
            done.add(segment)
        if entries:
            await manifest.change(
                head, ManifestChange(start_offset=start_offset, segments=tuple(entries))
            )
        self._pending = [segment for segment in self._pending if segment not in done]

    async def _offsets_to_upload(
        self, head: ManifestHead | None, local: range, next_offset: int
    ) -> range:
        archived = [
            range(entry.base_offset, entry.end_offset)
            async for entry in self._manifest.segments(head, local.start, local.stop)
        ]
        start_offset = upload_start(local, archived, next_offset)
        return range(0) if start_offset is None else range(start_offset, local.stop)

    async def _upload(
        self, head: ManifestHead | None, segment: SealedSegment, offsets: range
    ) -> ArchivedSegment | None:
        """Return None if the segment was merged or deleted meanwhile."""
        log = self._replica.log
        if offsets not in self._uploaded:
            try:
                stem = self._manifest.new_stem(head)
                self._uploaded[offsets] = await self._transfers.upload(segment, offsets, stem)
            except LogChangedError:
                if segment in log.segments.all and log.start_offset <= offsets.start:
                    raise
                self._manifest.needs_sweep = True
        return self._uploaded.get(offsets)
