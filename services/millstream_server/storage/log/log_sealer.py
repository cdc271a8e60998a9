"""Applies sealing to a log: plans a rewrite, describes it as a job, and checks the job's result.

``model/seal_plan.py`` decides what is due, and a worker does the rewriting. The log may change in
any way while the worker runs. The worker writes only temporary files with unique names, and
``LogCleaner`` swaps them in only if the sources are still part of the log.
"""

import errno
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from typing import NamedTuple, NoReturn

from msgspec import Struct

from millstream_metadata.clock.timeline import Timeline, went_back
from millstream_server.runtime.system.checkpoint import TEMPORARY_SUFFIX
from millstream_server.storage.compaction.compaction import Replacement
from millstream_server.storage.log.append_times import AppendTimes
from millstream_server.storage.log.log_cleaner import LogCleaner
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.log.log_reader import SegmentReplacedError, raise_read_failure
from millstream_server.storage.log.log_writer import LogWriter
from millstream_server.storage.log.segment_trim import has_records_below
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.model.errors import (
    LogChangedError,
    OffsetOutOfRangeError,
    StorageError,
)
from millstream_server.storage.model.producers import BATCHES_KEPT
from millstream_server.storage.model.seal_plan import (
    RewriteKind,
    SealPolicy,
    SettledSegment,
    choose_rewrite,
    count_final,
)
from millstream_server.storage.sealed.jobs import (
    EraseJob,
    Failed,
    FailureKind,
    FindErasedJob,
    FoundErased,
    PlainSource,
    Result,
    RewriteJob,
    Rewritten,
    SealedPaths,
    SealedSource,
    Source,
    UnsealJob,
)
from millstream_server.storage.segment.names import (
    OUTLINE_SUFFIX,
    PARQUET_SUFFIX,
    SEAL_ID_BYTES,
    SEARCH_INDEX_SUFFIX,
    SegmentName,
)
from millstream_server.storage.segment.scan import (
    CorruptSegmentError,
    UnreadableFileError,
    walk_headers,
)
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import LOG_SUFFIX, Segment

# Begins the name of every file that a worker writes.
_WORKER_PREFIX = "sealing-"


class UnsealedBacklog(NamedTuple):
    """The part of a log that is not sealed."""

    rolled_bytes: int
    active_bytes: int
    # The append time of its first batch. None if there is none, or if the time is not loaded yet.
    oldest_append_ms: int | None


class SealPlan(Struct, frozen=True):
    """Consecutive segments that are due to be rewritten as one."""

    kind: RewriteKind
    segments: tuple[Segment, ...]
    # The log's generation, log start offset and last stable offset when the plan was made.
    generation: int
    start_offset: int
    stable_offset: int
    planned_ms: int
    # The records to remove, if the plan is part of an erasure. A plain segment then stays plain.
    erased: ErasedOffsets | None = None

    @property
    def record_bytes(self) -> int:
        """The size of the records that the rewrite reads."""
        return sum(segment.record_bytes for segment in self.segments)

    @property
    def needed_bytes(self) -> int:
        """An estimate of the result's disk space, assuming that nothing compresses further."""
        size = sum(segment.disk_bytes for segment in self.segments)
        if self.kind is RewriteKind.UNSEAL:
            return max(size, self.record_bytes)
        base, end = self.segments[0].base_offset, self.segments[-1].tail.next_offset
        return size * max(0, end - max(base, self.start_offset)) // max(1, end - base)


class StartedRewrite(Struct, frozen=True):
    """A plan that has begun, and the job for its worker."""

    plan: SealPlan
    job: RewriteJob | UnsealJob | EraseJob
    # The name of the new segment, without the size of its records.
    name: SegmentName

    @property
    def temporary_paths(self) -> tuple[str, ...]:
        """The files that the worker writes, starting with the segment file or the outline."""
        if not isinstance(self.job, RewriteJob):
            return (self.job.target_path,)
        return self.job.target.outline, self.job.target.parquet, self.job.target.index


class LogSealer:
    """Seals, merges and trims the segments of one log, one rewrite at a time.

    A rewrite consists of ``plan``, ``begin``, the job, ``finish``, ``Log.replace_segments``, and in
    any case ``discard``. These methods block, and raise StorageError. Times are wall-clock times.
    """

    def __init__(
        self, files: LogFiles, writer: LogWriter, cleaner: LogCleaner, times: AppendTimes
    ) -> None:
        self._files = files
        self._writer = writer
        self._cleaner = cleaner
        self._times = times
        # The inputs for which ``plan`` last found no work, and the times for which that holds.
        self._idle: tuple[object, range] = None, range(0)
        self._refresh_requests = 0
        # When the last successful trim was planned.
        self._trimmed_ms: int | None = None
        # The latest plan expects no further merge below this offset.
        self.final_offset = 0

    # -- state: any thread, no I/O ----------------------------------------------------------------
    @property
    def has_sealed(self) -> bool:
        """True if any segment is sealed."""
        return any(segment.name.is_sealed for segment in self._files.segments.all)

    def backlog(self) -> UnsealedBacklog:
        """Return the size and the age of the records that are not sealed."""
        *rolled, active = self._files.segments.all
        plain = [segment for segment in rolled if not segment.name.is_sealed]
        oldest = plain[0] if plain else active
        return UnsealedBacklog(
            sum(segment.size for segment in plain), active.size, oldest.first_append_ms
        )

    def sealed_sizes(self) -> tuple[int, int]:
        """Return the size of the sealed records, and the disk space that they take."""
        sealed = [segment for segment in self._files.segments.all if segment.name.is_sealed]
        record_bytes = sum(segment.record_bytes for segment in sealed)
        return record_bytes, sum(segment.disk_bytes for segment in sealed)

    def request_refresh(self, offset: int) -> None:
        """Report that the search index or the columns at an offset are unusable or outdated."""
        segment = self._files.segments.holding(offset)
        if isinstance(segment, SealedSegment) and not segment.needs_refresh:
            segment.needs_refresh = True
            self._refresh_requests += 1

    def may_have_work(self, policy: SealPolicy, now_ms: int, end_offset: int) -> bool:
        """Return False if calling ``plan`` is pointless, because nothing has changed."""
        if len(self._files.segments.all) == 1:
            return False
        inputs, times_ms = self._idle
        return now_ms not in times_ms or inputs != self._inputs(policy, end_offset)

    def _inputs(self, policy: SealPolicy, end_offset: int) -> object:
        files = self._files
        unsettled = files.segments.holding(min(end_offset, files.recovery_point))
        state = files.segments.all, files.start_offset, files.generation, self._refresh_requests
        return policy, files.config, unsettled, state

    # -- rolling: writer thread -------------------------------------------------------------------
    def roll(self) -> None:
        """Roll the active segment unless it is empty, and advance the recovery point beyond it."""
        files = self._files
        files.check()
        files.roll_if(lambda: files.segments.active.size > 0)
        self._writer.flush()

    # -- planning ---------------------------------------------------------------------------------
    def plan(self, policy: SealPolicy, now_ms: int, end_offset: int) -> SealPlan | None:
        """Plan the most urgent rewrite, or return None if none is due. ``end_offset`` must not be
        above the last stable offset."""
        files = self._files
        files.check()
        inputs = self._inputs(policy, end_offset)
        generation, start_offset = files.generation, files.start_offset
        if files.is_truncating:
            return None
        settled_end = min(end_offset, files.recovery_point)
        rolled = [
            segment
            for segment in files.segments.all[:-1]
            if start_offset < segment.tail.next_offset <= settled_end
        ]
        # A client that deletes records constantly must not cause a rewrite each time.
        pauses = self._trimmed_ms is not None and 0 <= now_ms - self._trimmed_ms < policy.quiet_ms
        trim_offset, settled = 0 if pauses else start_offset, []
        try:
            for number, segment in enumerate(rolled):
                with self._reading(segment, generation):
                    settled.append(self._describe(rolled, number, policy, now_ms, trim_offset))
        except LogChangedError:
            return None
        final_count = count_final(settled, files.config, policy, now_ms)
        self.final_offset = rolled[final_count - 1].tail.next_offset if final_count else 0
        choice = choose_rewrite(settled, files.config, policy, now_ms)
        if choice is None:
            self._idle = inputs, range(now_ms, self._next_plan_ms(settled, policy, now_ms))
            return None
        first = settled.index(choice.segments[0])
        segments = tuple(rolled[first : first + len(choice.segments)])
        return SealPlan(choice.kind, segments, generation, start_offset, end_offset, now_ms)

    def _describe(
        self,
        rolled: Sequence[Segment],
        number: int,
        policy: SealPolicy,
        now_ms: int,
        trim_offset: int,
    ) -> SettledSegment:
        segment, config = rolled[number], self._files.config
        if not segment.size:
            raise CorruptSegmentError(0, "the file is empty")
        needs_trim = needs_refresh = False
        if isinstance(segment, SealedSegment):
            is_outdated = segment.load_rows().parser_version < policy.parser_version
            needs_refresh = segment.needs_refresh or is_outdated
            needs_trim = segment.is_truncated or segment.has_records_below(trim_offset)
        now = Timeline(now_ms, self._files.directory.timeline().jumps)
        previous_ms = rolled[number - 1].append_timestamp_ms if number else 0
        return SettledSegment(
            segment.base_offset,
            segment.name.is_sealed,
            segment.record_bytes,
            segment.disk_bytes,
            self._times.first_ms(segment, config, now),
            self._times.last_ms(rolled, number, config, now),
            needs_trim,
            needs_refresh,
            went_back(previous_ms, segment.load_first_append_ms()),
        )

    def _next_plan_ms(
        self, settled: Sequence[SettledSegment], policy: SealPolicy, now_ms: int
    ) -> int:
        """Return the next time at which a rewrite may become due in an unchanged log."""
        segment_ms = self._files.config.segment_ms
        times_ms = [segment.first_append_ms + segment_ms for segment in settled]
        times_ms += [segment.last_append_ms + policy.quiet_ms for segment in settled[-1:]]
        if self._trimmed_ms is not None:
            times_ms.append(self._trimmed_ms + policy.quiet_ms)
        return min((due_ms for due_ms in times_ms if due_ms > now_ms), default=now_ms + segment_ms)

    @contextmanager
    def _reading(self, segment: Segment, generation: int) -> Iterator[None]:
        try:
            yield
        except (CorruptSegmentError, OSError) as error:
            self._raise_unreadable(segment, generation, error)

    def _raise_unreadable(
        self, segment: Segment, generation: int, error: CorruptSegmentError | OSError
    ) -> NoReturn:
        offset = max(segment.base_offset, self._files.start_offset)
        try:
            raise_read_failure(self._files, segment, offset, generation, error)
        except OffsetOutOfRangeError, SegmentReplacedError:
            raise LogChangedError("a segment was removed while it was being rewritten") from None

    # -- erasures ---------------------------------------------------------------------------------
    def find_erased(self, segment: Segment, erased: ErasedOffsets) -> FindErasedJob:
        """Return the job that looks for erased records in a rolled segment. This does no I/O."""
        source = _source(segment)
        return FindErasedJob(source, erased.overlapping(source.base_offset, source.end_offset))

    def plan_erasure(
        self,
        segment: Segment,
        generation: int,
        erased: ErasedOffsets,
        found: Result | None,
        now_ms: int,
    ) -> SealPlan | None:
        """Plan the rewrite of a rolled segment if it has erased, deleted or truncated records.
        ``found`` is the result of ``find_erased``, or None if that job had no offsets."""
        files, start_offset = self._files, self._files.start_offset
        files.check()
        erased = erased if found == FoundErased(True) else ErasedOffsets()
        plan = SealPlan(RewriteKind.TRIM, (segment,), generation, start_offset, 0, now_ms, erased)
        if isinstance(found, Failed):
            self._raise_failure(plan, found)
        with self._reading(segment, generation):
            if not erased and not _has_hidden_records(segment, start_offset):
                return None
        if files.recovery_point < segment.tail.next_offset:
            raise StorageError("the segment is not checkpointed yet; check the free disk space")
        return plan

    # -- rewriting --------------------------------------------------------------------------------
    def begin(self, plan: SealPlan, parsers: bytes = b"") -> StartedRewrite:
        """Return the job for a plan. This abandons any earlier rewrite of the log."""
        files, segments = self._files, plan.segments
        files.check()
        self.remove_abandoned_files()
        seal_id, targets = self.new_targets(_WORKER_PREFIX)
        base, end = segments[0].base_offset, segments[-1].tail.next_offset
        name = SegmentName(base, end, 1 + max(segment.name.round for segment in segments))
        sources = tuple(map(_source, segments))
        plain_target = self._target(_WORKER_PREFIX + seal_id, LOG_SUFFIX)
        if plan.kind is RewriteKind.UNSEAL and isinstance(sources[0], SealedSource):
            return StartedRewrite(plan, UnsealJob(sources[0], plain_target), name)
        if plan.erased is not None and isinstance(sources[0], PlainSource):
            copy = EraseJob(sources[0], plain_target, plan.start_offset, plan.erased)
            return StartedRewrite(plan, copy, name)
        job = RewriteJob(
            sources,
            targets,
            files.config.log_append_time,
            files.config.producer_expiry_ms,
            tuple(files.aborted.between(base, end)),
            plan.start_offset,
            self._superseded_producers(end, plan.stable_offset),
            erased=plan.erased or ErasedOffsets(),
            previous_parquet=self._parquet_before(base),
            parsers=parsers,
            now=files.directory.timeline(),
        )
        return StartedRewrite(plan, job, name._replace(seal_id=seal_id))

    def new_targets(self, prefix: str) -> tuple[str, SealedPaths]:
        """Return the id of a new sealed segment, and temporary paths whose file names begin with a
        prefix. This does no I/O."""
        seal_id = self._files.directory.random.randbytes(SEAL_ID_BYTES).hex()
        suffixes = OUTLINE_SUFFIX, PARQUET_SUFFIX, SEARCH_INDEX_SUFFIX
        return seal_id, SealedPaths(*(self._target(prefix + seal_id, each) for each in suffixes))

    def _target(self, stem: str, suffix: str) -> str:
        return f"{self._files.path}/{stem}{suffix}{TEMPORARY_SUFFIX}"

    def _parquet_before(self, offset: int) -> str | None:
        for segment in self._files.segments.all:
            if isinstance(segment, SealedSegment) and segment.tail.next_offset == offset:
                return segment.parquet_path
        return None

    def remove_abandoned_files(self) -> None:
        """Remove the files that a killed broker's worker created after recovery had cleaned up."""
        folder = self._files.path
        with suppress(OSError):  # The next start removes the files.
            names = self._files.directory.files.list_directory(folder)
            self._cleaner.discard(
                f"{folder}/{name}"
                for name in names
                if name.startswith(_WORKER_PREFIX) and name.endswith(TEMPORARY_SUFFIX)
            )

    def _superseded_producers(self, end_offset: int, stable_offset: int) -> frozenset[int]:
        """Return the producers whose remembered batches are all committed, and all at or above
        ``end_offset``. Duplicate detection no longer needs their headers below that offset."""
        return frozenset(
            producer_id
            for producer_id, state in self._files.written_state()[1]
            if len(state.batches) == BATCHES_KEPT
            and state.batches[0].base_offset >= end_offset
            and state.batches[-1].last_offset < stable_offset
        )

    def finish(self, rewrite: StartedRewrite, result: Result) -> Replacement:
        """Check the result of a job, and return the argument for ``Log.replace_segments``.

        Raises LogChangedError if a source has left the log, LogDamagedError if it is corrupt, and
        another StorageError if the job has failed without harm to the log.
        """
        files, plan = self._files, rewrite.plan
        files.check()
        if files.is_truncating or plan.generation != files.generation:
            raise LogChangedError("the log was truncated while it was being rewritten")
        if isinstance(result, Failed):
            self._raise_failure(plan, result)
        temporary_path, *others = rewrite.temporary_paths
        segment: Segment
        if isinstance(result, Rewritten):
            name = rewrite.name._replace(record_bytes=result.record_bytes + result.outline_bytes)
            segment = SealedSegment(files.directory.files, files.path, name, name)
            segment.parquet_bytes = result.parquet_bytes
            segment.search_index_bytes = result.index_bytes
            segment.trimmed_offset = max(name.base_offset, plan.start_offset)
            targets = [segment.parquet_path, segment.search_index_path]
        else:
            segment, targets = Segment(files.directory.files, files.path, rewrite.name), []
        self._load_output(segment, temporary_path)
        if plan.kind is RewriteKind.TRIM:
            self._trimmed_ms = plan.planned_ms
        companions = tuple(zip(others, targets, strict=True))
        return Replacement(
            plan.segments, segment, temporary_path, plan.generation, companions=companions
        )

    def _load_output(self, segment: Segment, path: str) -> None:
        """Index the batches that a worker has written, and check that they cover every offset."""
        files = self._files
        try:
            with closing(files.directory.files.open(path, read_only=True)) as file:
                for placed in walk_headers(file, 0, file.size()):
                    if placed.header.base_offset != segment.tail.next_offset:
                        break
                    segment.note_placed(placed, files.config.index_interval_bytes)
        except (CorruptSegmentError, FileNotFoundError) as error:
            files.check_not_gone()
            raise StorageError(f"the rewritten segment {path} is unusable: {error}") from error
        except OSError as error:
            raise files.error_for("reading a rewritten segment", error) from error
        if segment.tail.next_offset != segment.name.end_offset:
            raise StorageError(f"the rewritten segment {path} lacks some offsets of its sources")
        segment.store.size = segment.store.synced_size = segment.size

    def _raise_failure(self, plan: SealPlan, failed: Failed) -> NoReturn:
        files = self._files
        files.check_not_gone()
        source = next((segment for segment in plan.segments if failed.path in segment.paths), None)
        if source is not None and failed.kind in (FailureKind.CORRUPT, FailureKind.MISSING):
            error = UnreadableFileError(failed.path, failed.message)
            self._raise_unreadable(source, plan.generation, error)
        if failed.kind is FailureKind.DISK_FULL or failed.errno == errno.EIO:
            cause = OSError(failed.errno or errno.ENOSPC, failed.message)
            raise files.error_for("rewriting a segment", cause)
        raise StorageError(f"rewriting a segment failed: {failed.path}: {failed.message}")

    def discard(self, temporary_paths: Iterable[str]) -> None:
        """Remove the files of a rewrite, unless they have become part of the log. Never raises."""
        self._cleaner.discard(temporary_paths)


def _has_hidden_records(segment: Segment, start_offset: int) -> bool:
    if isinstance(segment, SealedSegment):
        return segment.is_truncated or segment.has_records_below(start_offset)
    return segment.base_offset < start_offset and has_records_below(segment, start_offset)


def _source(segment: Segment) -> Source:
    offsets = segment.base_offset, segment.tail.next_offset
    if isinstance(segment, SealedSegment):
        return SealedSource(segment.sealed_paths, *offsets)
    return PlainSource(segment.store.path, segment.size, *offsets)
