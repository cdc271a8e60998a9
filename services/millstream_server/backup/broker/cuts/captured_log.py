"""A leader's log as of a cut.

A capture copies no records. It remembers the end offset, the epochs and the producers, and reads
from the live log later. For example, a log that was captured at offset 500 may grow to 900 during
the backup, whose reads still stop at 500. A read raises TrimmedError if retention has deleted its
records since, and ServiceError if the log was truncated below 500. A former leader that has only
truncated its uncommitted records keeps its capture, so that a failover does not discard the cut.
"""

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from functools import cached_property, partial
from itertools import islice
from operator import attrgetter

from millstream.record import CorruptBatchError
from millstream.record.batch import iterate_frames
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.manifests.format import ArchivedSegment, encode_aborted
from millstream_server.archive.manifests.names import (
    ABORTED,
    INDEX,
    OUTLINE,
    PARQUET,
    ObjectStem,
    PartitionFolder,
)
from millstream_server.archive.segment_upload import SegmentUpload
from millstream_server.archive.store.errors import CorruptSourceError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.backup.broker.cuts.evicted_segments import EvictedSegments
from millstream_server.backup.source import CapturedLogState, TrimmedError
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.sealed_checks import verify_sealed
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from millstream_server.broker.resources.jobs import run_job
from millstream_server.broker.state.isolation import READ_UNCOMMITTED
from millstream_server.storage.checkpoints.producer_snapshot import encode_snapshot
from millstream_server.storage.model.aborted import AbortedIndex, AbortedTransaction
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.segment.scan import CorruptSegmentError
from millstream_server.storage.segment.sealed_segment import SealedSegment

# Small reads keep the threads and the connection available to consumers.
_READ_BYTES_MAX = 256 * 1024
# A read holds the GIL for each batch, so logs with small batches get smaller reads.
_READ_BATCHES = 64
_READ_BYTES_MIN = 32 * 1024
# A client gives the files of a segment its own names.
_UNNAMED = ObjectStem(0, 0, "0")


class CapturedLog:
    """Implements ``LogSource``. The methods raise ServiceError and TrimmedError."""

    def __init__(
        self, replicas: Replicas, replica: Replica, erasure: int, *, is_final: bool
    ) -> None:
        """Commits wait for this, so it leaves all encoding to ``state``."""
        self._replicas = replicas
        self._context = replicas.context
        self._replica = replica
        self._log = log = replica.log
        self._erasure = erasure
        self._is_final = is_final
        self._is_released = False
        self._read_bytes = _READ_BYTES_MIN
        self._generation = log.generation
        self.end_offset = end = replicas.reader.latest_offset(replica, READ_UNCOMMITTED)
        self._check_current()
        self._stable_offset = replica.last_stable_offset
        self._epochs = tuple(entry for entry in log.epochs.entries if entry.start_offset < end)
        self._start_offset = min(log.start_offset, end)
        self._snapshot = ProducerSnapshot(
            log.producers.copy(), AbortedIndex(log.aborted_between(end, end))
        )
        self._evicted = EvictedSegments(self._context, log)
        self._may_be_compacting = replica.is_swapping_compacted
        if is_final:
            replica.captures[self] = self._stable_offset

    def release(self) -> None:
        """Let compaction and sealing continue. All further reads fail."""
        self._is_released = True
        self._replica.captures.pop(self, None)

    @property
    def record_bytes(self) -> int:
        """The average size of a record."""
        start = self._start_offset
        reader = self._replicas.reader
        total_bytes = reader.readable_bytes(self._replica, READ_UNCOMMITTED, start, self.end_offset)
        return max(1, total_bytes // max(1, self.end_offset - start))

    @cached_property
    def state(self) -> CapturedLogState:
        """The state at the cut."""
        producers = self._snapshot.before(self.end_offset).producers
        return CapturedLogState(
            log_start_offset=self._start_offset,
            end_offset=self.end_offset,
            epochs=self._epochs,
            producers=encode_snapshot(ProducerSnapshot(producers)) if len(producers) else b"",
            is_compacted=self._log.config.compacted,
            size_bytes=self._log.record_bytes,
            erasure=self._erasure,
        )

    async def read(self, start_offset: int, end_offset: int, bytes_max: int) -> bytes:
        """Return stored batches, within the broker's budget for cold reads."""
        reader = self._replicas.reader
        replica = self._replica
        limits = min(bytes_max, self._read_bytes), min(end_offset, self.end_offset)

        def read() -> bytes:
            return reader.read(replica, READ_UNCOMMITTED, start_offset, *limits, verified=True).data

        with self._reading(start_offset):
            await self._await_compaction()
            data = await reader.read_on_pool(replica, start_offset, read, len)
        if ends := [frame.end for frame in islice(iterate_frames(data), _READ_BATCHES)]:
            wanted_bytes = ends[-1] * _READ_BATCHES // len(ends)
            self._read_bytes = max(_READ_BYTES_MIN, min(wanted_bytes, _READ_BYTES_MAX))
        return data

    async def aborted(self, start_offset: int, end_offset: int) -> Sequence[AbortedTransaction]:
        """Return the transactions in a range that were aborted before the cut."""
        with self._reading(start_offset):
            await self._await_compaction()
            # The archive comes second, so that it covers an eviction in between.
            found = {*self._log.aborted_between(start_offset, end_offset)}
            found.update(await self._evicted.aborted(start_offset, end_offset))
        earlier = (entry for entry in found if entry.marker_offset < self.end_offset)
        return sorted(earlier, key=attrgetter("marker_offset"))

    async def sealed(self, start_offset: int, end_offset: int) -> Sequence[range]:
        """Return the offsets of the sealed segments on this disk that lie within a range."""
        return [
            range(segment.base_offset, segment.tail.next_offset)
            for segment in self._log.segments.all
            if isinstance(segment, SealedSegment)
            and not segment.is_truncated
            and segment.base_offset >= start_offset
            and segment.tail.next_offset <= min(end_offset, self._stable_offset)
        ]

    async def copy_sealed(
        self, offsets: range, store: ObjectStore, folder: PartitionFolder, stem: ObjectStem
    ) -> ArchivedSegment | None:
        """Upload a local segment's files. Returns None if they have been replaced."""
        async with self._opened(offsets, stem) as (upload, entry):
            if entry is not None:
                with suppress(CorruptSourceError, OSError):
                    await upload.write(store, folder)
                    return entry
        return None

    # For a separate backup, which also needs copies of the archive's files

    async def sealed_in_all_tiers(self, start_offset: int, end_offset: int) -> Sequence[range]:
        """Like ``sealed``, but including evicted segments."""
        with self._reading(start_offset):
            local = await self.sealed(start_offset, end_offset)
            end_offset = min(local[0].start if local else end_offset, self._stable_offset)
            return [*await self._evicted.within(start_offset, end_offset), *local]

    async def sealed_entry(self, offsets: range) -> ArchivedSegment | None:
        """Describe a sealed segment's files. Returns None if they have been replaced."""
        async with self._opened(offsets, _UNNAMED) as (_, entry):
            return entry or await self._evicted.entry(offsets)

    async def read_file(self, offsets: range, suffix: str, position: int, bytes_max: int) -> bytes:
        """Return a part of a sealed segment's file, or nothing if there is no such file. The caller
        compares the checksum, because a rewrite can keep the offsets."""
        length = min(bytes_max, _READ_BYTES_MAX)
        with self._reading(offsets.start):
            segment = self._local_segment(offsets)
            if segment is None:
                return await self._evicted.read_file(offsets, suffix, position, length)
            read = partial(self._read_local_file, segment, suffix, position, length)
            return await self._replicas.reader.read_on_pool(self._replica, offsets.start, read, len)

    def _read_local_file(
        self, segment: SealedSegment, suffix: str, position: int, length: int
    ) -> bytes:
        if suffix == ABORTED:
            aborted = self._log.aborted_between(segment.base_offset, segment.tail.next_offset)
            return encode_aborted(aborted)[position : position + length]
        paths = segment.sealed_paths
        files = self._log.directory.files
        if path := {PARQUET: paths.parquet, OUTLINE: paths.outline, INDEX: paths.index}.get(suffix):
            # The caller then reads batches instead, which finds out whether the disk has failed.
            with suppress(OSError), closing(files.open(path, read_only=True)) as file:
                return file.read(min(position, file.size()), length)
        return b""

    def _local_segment(self, offsets: range) -> SealedSegment | None:
        segment = self._log.segments.holding(offsets.start)
        is_same = range(segment.base_offset, segment.tail.next_offset) == offsets
        return segment if is_same and isinstance(segment, SealedSegment) else None

    @asynccontextmanager
    async def _opened(
        self, offsets: range, stem: ObjectStem
    ) -> AsyncIterator[tuple[SegmentUpload, ArchivedSegment | None]]:
        aborted = self._log.aborted_between(offsets.start, offsets.stop)
        upload = SegmentUpload(stem, offsets, self._epochs, aborted)
        try:
            with self._reading(offsets.start):
                yield upload, await self._verified_entry(upload)
        finally:
            self._context.reads.submit(upload.close, lambda _result, _error: None)

    async def _verified_entry(self, upload: SegmentUpload) -> ArchivedSegment | None:
        context = self._context
        log = self._log
        entry = None
        segment = self._local_segment(upload.offsets)
        if segment is None:
            return None
        with suppress(
            CorruptBatchError, CorruptSegmentError, OSError
        ):  # Verifying finds the cause.
            describe = partial(upload.open, log.directory.files, segment.sealed_paths)
            entry = await run_job(context.reads, describe)
        # In the worker that seals, each step would wait for a whole rewrite.
        async for _ in verify_sealed(context.sealing.fills, log, segment):
            pass
        return entry if segment in log.segments.all and not segment.needs_refresh else None

    async def _await_compaction(self) -> None:
        """Wait for any swap of segments that was submitted just before the cut."""
        if self._may_be_compacting:
            await run_on_writer(self._context.writer, self._log, lambda: None)
            self._may_be_compacting = False

    @contextmanager
    def _reading(self, offset: int) -> Iterator[None]:
        """A deletion explains any failure, and also removes aborted transactions from a result."""
        self._check_current()
        try:
            yield
        except (ServiceError, StorageError) as error:
            if offset >= self._log.start_offset:
                raise self._replica.read_error(error) from None
        self._check_current()
        if offset < self._log.start_offset:
            raise TrimmedError(self._log.start_offset)

    def _check_current(self) -> None:
        log = self._log
        if self._is_released:
            problem = "the backup's cut has expired"
        elif self._replicas.by_key.get(log.key) is not self._replica:
            problem = "the replica was removed during the backup"
        elif not log.has_kept(self.end_offset, self._generation) or self._replica.log is not log:
            problem = "the log was truncated during the backup"
        elif log.config.compacted and not self._is_final:
            problem = "a compacted log needs a final cut"
        else:
            return
        raise ServiceError(Reason.VERSION_CONFLICT, problem)
