"""The one way out of the logs, and the counterpart of ``Appender``.

`Fetch`, `Subscribe`, `Search`, Kafka's Fetch and all offset lookups read through ``Reader``, which
does three things for them:

- It decides how far a client may read. ``Reader.end_offset`` is the only place that does so.
- It reads batches below that offset, and converts them to the client's format. With read_committed,
  it hides aborted batches from a gRPC client, and lists their transactions for a Kafka client.
- It decides where a read runs. Recent records are read on the event loop, the newest from memory.
  Older, *cold* records are read on the thread pool, within the broker's budget for cold reads
  (``ColdReads``). A read of sealed records may also wait for a worker (``SpanFiller``), and one
  below the local start for the archive (``ArchiveTier``).

Followers use only the third part, because they read up to the log end offset.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from operator import itemgetter
from typing import cast

from msgspec.structs import replace

from millstream.record import CorruptBatchError
from millstream_server.broker.replicas.archive_tier import ArchiveTier
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.sealed_checks import verify_sealed
from millstream_server.broker.replicas.span_filler import UNFINISHED, SpanFiller, UnloadedError
from millstream_server.broker.resources.jobs import run_job
from millstream_server.broker.resources.runs import (
    first_append_ms,
    has_append_time,
    has_records,
    of_one_timestamp_type,
    raise_corruption,
    read_run,
    record_ranges,
)
from millstream_server.broker.state.isolation import READ_COMMITTED, READ_UNCOMMITTED, Isolation
from millstream_server.storage.batches.aborted_batches import AbortedBatches, AbortedRange
from millstream_server.storage.batches.kafka_batches import unwrap
from millstream_server.storage.log.chunks import ChunkFinder, Location
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.timestamp_search import FoundOffset
from millstream_server.storage.model.aborted import AbortedIndex
from millstream_server.storage.model.errors import OffsetOutOfRangeError, StorageError
from millstream_server.storage.model.run import BatchRun
from millstream_server.storage.segment.sealed_segment import SealedSegment

# The stop offset of a client that has none.
NO_STOP = (1 << 63) - 1
# Batches in Kafka's format, as pieces to be concatenated, the offset after the last batch, and the
# aborted transactions that a read_committed client must drop from them.
KafkaBatches = tuple[list[bytes | memoryview], int, Sequence[AbortedRange]]
# The most bytes that are read to find the last records of a log, and the size of each read.
_COUNTED_BYTES_MAX = 16 * 1024 * 1024
_COUNTED_RUN_BYTES = 1024 * 1024
# The sizes of the reads that look for the next record. Only markers and aborted batches need more
# than the first.
_NEXT_RECORD_READ_BYTES = (1, 4096, 64 * 1024, 1024 * 1024)
# The assumed size of a record while a restored log has none on the disk.
_RESTORED_RECORD_BYTES = 200


class PoolRead[T]:
    """One read on the thread pool. If the client has left in the meantime, drop the read without
    calling ``result``: its log may have been deleted, so an error would mean nothing."""

    __slots__ = ("_began_s", "_context", "_done", "_error", "_replica", "_size_of", "_value")

    def __init__(
        self,
        context: BrokerContext,
        replica: Replica,
        size_of: Callable[[T], int] | None,
        done: Callable[["PoolRead[T]"], None],
    ) -> None:
        """``size_of`` is None if the read does not count against the budget for cold reads."""
        self._context = context
        self._replica = replica
        self._size_of = size_of
        self._done = done
        self._began_s = context.loop_time()

    def complete(self, value: T | None, error: BaseException | None) -> None:
        """Store the outcome of the job, and notify the caller."""
        self._value = value
        self._error = error
        self._done(self)
        # The callback may keep this read, as a future does. That cycle would hold the records until
        # a garbage collection, which is rare.
        del self._done

    def result(self) -> T:
        """Return the job's value and charge its time to the budget, or raise the job's exception.
        A storage error is raised as a ServiceError. Call this at most once."""
        if isinstance(self._error, StorageError):
            raise self._replica.read_error(self._error) from None
        if self._error is not None:
            raise self._error
        value = cast("T", self._value)
        context = self._context
        if self._size_of is not None:
            context.cold_reads.took(self._size_of(value), self._began_s, context.loop_time())
        return value


class Reader:
    """Reads the logs of this broker. Call its methods on the event loop, unless they say "any
    thread". Those methods raise StorageError, so run them through ``read_now``, ``submit`` or
    ``read_on_pool``."""

    def __init__(self, context: BrokerContext) -> None:
        self._context = context
        self._filler = SpanFiller(context)
        # Set by the archive feature, if the broker has an archive or the image a restore source.
        self.archived: ArchiveTier | None = None

    # How far a client may read

    def end_offset(self, replica: Replica, isolation: Isolation) -> int:
        """Return the offset below which clients may read (invariant 18, visibility). Any thread."""
        if isolation is READ_COMMITTED:
            return replica.last_stable_offset
        return replica.state.high_watermark

    def aborted(
        self, replica: Replica, start_offset: int, end_offset: int
    ) -> Sequence[AbortedRange]:
        """Return the aborted transactions that overlap a range below the last stable offset, for a
        search that reads the range afterwards. Any thread."""
        log = replica.log
        aborted = log.aborted_between(start_offset, end_offset)
        # Retention removes transactions from the index while their file can still be read.
        if start_offset < log.local_start_offset:
            raise OffsetOutOfRangeError(start_offset, log.local_start_offset, end_offset)
        return aborted

    def readable_bytes(
        self, replica: Replica, isolation: Isolation, offset: int, stop_offset: int = NO_STOP
    ) -> int:
        """Estimate the bytes that a client may read from ``offset``, using the log's mean record
        size."""
        log = replica.log
        records = min(self.end_offset(replica, isolation), stop_offset) - offset
        local_start = log.local_start_offset
        if offset < local_start and (held := self._context.cluster.image.archive.pointer(*log.key)):
            return records * held.record_bytes // max(1, held.end_offset - held.start_offset)
        if offset < local_start and not log.record_bytes:  # Only a restore source has records.
            return records * _RESTORED_RECORD_BYTES
        return records * log.record_bytes // max(1, log.written_end_offset - local_start)

    # Offset lookups

    def latest_offset(self, replica: Replica, isolation: Isolation) -> int:
        """Return the end offset for an offset lookup. Raises ServiceError if this broker may have
        been replaced as leader, or if a previous leader may have returned a higher offset
        (invariants 3 and 18)."""
        replica.check_readable()
        self._context.check_session()
        replica.state.check_high_watermark_current()
        return self.end_offset(replica, isolation)

    def latest_offset_on_arrival(
        self, replica: Replica, isolation: Isolation, end_on_arrival: int
    ) -> int:
        """Return ``latest_offset`` for a request that had to wait, so that its consumer does not
        skip the records that were appended during the wait. ``end_on_arrival`` is ``end_offset``
        when the request arrived, or 0 if this broker was not the leader then."""
        earliest = max(end_on_arrival, replica.state.epoch_start_offset, replica.log.start_offset)
        return min(self.latest_offset(replica, isolation), earliest)

    async def find_by_timestamp(
        self, replica: Replica, timestamp_ms: int, latest_offset: int
    ) -> FoundOffset | None:
        """Find the first record below ``latest_offset`` whose timestamp is at least
        ``timestamp_ms``. Raises ServiceError."""
        find = partial(replica.log.find_offset, timestamp_ms, latest_offset, progress={})
        local = await self._look_up(replica, find)
        # The archive comes second, so that it covers what is evicted during the first search.
        if (end_offset := _archived_end(replica.log, latest_offset)) is None:
            return local
        try:
            lookups = self.remote().lookups
            return await lookups.find_offset(replica.log, timestamp_ms, end_offset) or local
        except StorageError as error:
            raise replica.read_error(error) from None

    async def find_max_timestamp(self, replica: Replica, latest_offset: int) -> FoundOffset | None:
        """Find the record with the largest timestamp below ``latest_offset``. Raises
        ServiceError."""
        find = partial(replica.log.find_newest, latest_offset, progress={})
        local = await self._look_up(replica, find)
        if (end_offset := _archived_end(replica.log, latest_offset)) is None:
            return local
        try:
            lookups = self.remote().lookups
            low_ms = local.timestamp_ms if local else 0
            return await lookups.find_newest(replica.log, low_ms, end_offset) or local
        except StorageError as error:
            raise replica.read_error(error) from None

    async def find_append_time(self, replica: Replica, offset: int) -> int | None:
        """Return the append time of the first record from ``offset`` on that is not aborted, or
        None if there is none nearby. Raises ServiceError, also while the archive is down, so that
        the lag of other partitions is not delayed."""
        problem = self._context.archiving.problem
        if problem and not self.prepare(replica, offset):
            raise replica.read_error(StorageError(str(problem)))
        return await self._look_up(replica, partial(self._next_append_ms, replica, offset))

    def _next_append_ms(self, replica: Replica, offset: int) -> int | None:
        for bytes_max in _NEXT_RECORD_READ_BYTES:
            # The records of an open transaction count as lag too.
            isolation = READ_COMMITTED if offset < replica.last_stable_offset else READ_UNCOMMITTED
            run = self.read(replica, isolation, offset, bytes_max, verified=True)
            if not run.data:
                break
            if (appended_ms := first_append_ms(run, offset)) is not None:
                return appended_ms
            offset = run.next_offset
        return None

    async def find_last(
        self, replica: Replica, isolation: Isolation, count: int, latest_offset: int
    ) -> int:
        """Return the offset of the last ``count`` records below ``latest_offset``. Markers,
        hidden batches and dropped records do not count, unless finding them takes too much reading.
        Raises ServiceError."""
        log = replica.log
        offset = latest_offset - count
        catalog = self._context.cluster.image.catalog
        if (
            count
            and offset > log.start_offset
            and (
                log.producers.has_marker_from(offset)
                or offset < log.local_start_offset  # The producers of markers may have expired.
                or catalog.policies
                or catalog.ended_policies
            )
            and self.readable_bytes(replica, isolation, offset) < _COUNTED_BYTES_MAX
        ):
            job = partial(self._count_back, replica, isolation, count, latest_offset)
            offset, _ = await self.read_on_pool(replica, offset, job, itemgetter(1))
        return max(offset, log.start_offset)

    def _count_back(
        self, replica: Replica, isolation: Isolation, count: int, end: int
    ) -> tuple[int, int]:
        """Return the offset for ``find_last``, and the bytes that were read. A log can only be read
        forwards, so this reads growing windows, each of which ends where the last one began."""
        window = count
        size = 0
        with suppress(OffsetOutOfRangeError):  # Retention has deleted the earlier records.
            while (start := max(end - window, replica.log.start_offset)) < end:
                found: list[Sequence[int]] = []
                offset = start
                while offset < end:
                    run = self.read(
                        replica, isolation, offset, _COUNTED_RUN_BYTES, end, verified=True
                    )
                    size += run.stored_bytes or len(run.data)
                    if not run.data or size > _COUNTED_BYTES_MAX:
                        return end - count, size
                    found += record_ranges(run, start, end)
                    offset = run.next_offset
                for offsets in reversed(found):
                    if len(offsets) >= count:
                        return offsets[-count], size
                    count -= len(offsets)
                end = start
                window = 2 * window
        return 0, size

    # Searches, whose workers read the files themselves

    async def locate(
        self, replica: Replica, start_offset: int, end_offset: int, bytes_max: int
    ) -> Location:
        """Call ``Log.locate`` for offsets below the last stable offset. Raises ServiceError."""
        assert end_offset <= self.end_offset(replica, READ_COMMITTED)
        if found := ChunkFinder(replica.log).locate_in_memory(start_offset, end_offset):
            return found
        locate = partial(replica.log.locate, start_offset, end_offset, bytes_max)
        return await self._look_up(replica, locate)

    async def verify(self, replica: Replica, offset: int, size_bytes: int) -> None:
        """Read batches from their file only to verify their checksums. A sealed segment is verified
        as a whole. Raises ServiceError."""
        segment = replica.log.segments.holding(offset)
        if isinstance(segment, SealedSegment) and offset >= replica.log.local_start_offset:
            try:
                async for _ in verify_sealed(self._context.sealing.fills, replica.log, segment):
                    pass
            except StorageError as error:
                raise replica.read_error(error) from None
            return
        end_offset = self.end_offset(replica, READ_COMMITTED)
        read = partial(replica.log.read, offset, size_bytes, end_offset, verified=True)
        await self._look_up(replica, read)

    async def _look_up[T](self, replica: Replica, find: Callable[[], T]) -> T:
        try:
            try:
                return await run_job(self._context.reads, find)
            except UNFINISHED as error:
                return await self._filler.finish(replica.log, find, error.fill)
        except StorageError as error:
            raise replica.read_error(error) from None

    # Reading and converting batches

    def read(
        self,
        replica: Replica,
        isolation: Isolation,
        offset: int,
        bytes_max: int,
        stop_offset: int = NO_STOP,
        *,
        verified: bool,
    ) -> BatchRun:
        """Return stored batches of one timestamp type, starting with the batch that contains
        ``offset``. A batch that extends beyond ``stop_offset`` is returned alone. If ``verified``
        is true, the checksums are verified. With read_committed, fillers replace the aborted
        batches. Any thread."""
        run = self._read_stored(replica, isolation, offset, bytes_max, stop_offset, verified)
        if not run.aborted:
            return run
        try:
            data = AbortedBatches(run.aborted).hidden_in(run.data)
        except CorruptBatchError:
            raise_corruption(replica.log, run)
        return replace(run, data=data, stored_bytes=len(run.data))

    def _read_stored(
        self,
        replica: Replica,
        isolation: Isolation,
        offset: int,
        bytes_max: int,
        stop_offset: int = NO_STOP,
        verified: bool = True,
    ) -> BatchRun:
        log = replica.log
        end_offset = self.end_offset(replica, isolation)
        # Retention and compaction may replace the index during the read. This one is complete below
        # the end offset, and keeps the transactions of every batch that the read can still find.
        index = log.aborted
        try:
            # Evicted batches may still be in memory, although the index has lost their aborts.
            if self.archived is not None and _is_archived(log, offset):
                run, index = self._read_archived(log, offset, bytes_max, end_offset, stop_offset)
            else:
                run = read_run(
                    log, offset, bytes_max, min(end_offset, stop_offset), verified=verified
                )
                if not run.data and stop_offset < end_offset:
                    run = read_run(log, offset, 1, end_offset, verified=verified)
        except OffsetOutOfRangeError:
            if not _is_archived(log, offset):
                raise
            run, index = self._read_archived(log, offset, bytes_max, end_offset, stop_offset)
        if replica.settings.was_retyped:
            run = of_one_timestamp_type(run)
        if isolation is READ_COMMITTED and (aborted := index.between(offset, run.next_offset)):
            return replace(run, aborted=aborted)
        return run

    def _read_archived(
        self, log: Log, offset: int, bytes_max: int, end_offset: int, stop_offset: int
    ) -> tuple[BatchRun, AbortedIndex]:
        log.check()
        read = self.remote().read
        run, index = read(log, offset, bytes_max, min(end_offset, stop_offset))
        if not run.data and stop_offset < end_offset:
            return read(log, offset, 1, end_offset)
        return run, index

    def remote(self) -> ArchiveTier:
        """Return the records below the local starts. Raises StorageError. Any thread."""
        if self.archived is None:
            raise StorageError(
                f"the records are archived, but node {self._context.node_id} has no archive.url"
            )
        return self.archived

    def converts_quickly(self, replica: Replica, run: BatchRun) -> bool:
        """Return True if ``to_columnar`` is fast enough for the event loop. Any thread."""
        return self._context.conversions.is_quick(replica, run, for_kafka=False)

    def to_columnar(
        self, replica: Replica, run: BatchRun, bytes_max: int, stop_offset: int
    ) -> BatchRun:
        """Convert a run that contains Kafka batches to Millstream's format. Any thread."""
        return self._context.conversions.for_grpc(replica, run, bytes_max, stop_offset)

    def read_kafka_quickly(
        self, replica: Replica, isolation: Isolation, offset: int, bytes_max: int, may_convert: bool
    ) -> KafkaBatches | None:
        """Like ``read_kafka``, but return None if the batches need a conversion that is too slow
        for the event loop, or any conversion if ``may_convert`` is false. Any thread."""
        run = self._read_stored(replica, isolation, offset, bytes_max)
        pieces = unwrap(run.data, has_append_time(run, replica.settings))
        if pieces is not None:
            return self._with_aborted(run, pieces, run.next_offset)
        conversions = self._context.conversions
        if may_convert and has_records(run) and conversions.is_quick(replica, run, for_kafka=True):
            return self._with_aborted(run, *conversions.for_kafka(replica, run))
        return None

    def read_kafka(
        self, replica: Replica, isolation: Isolation, offset: int, bytes_max: int
    ) -> KafkaBatches:
        """Return batches in Kafka's format. Their checksums are always verified, because librdkafka
        does not verify them by default. Any thread."""
        run = self._read_stored(replica, isolation, offset, bytes_max)
        pieces = unwrap(run.data, has_append_time(run, replica.settings))
        if pieces is not None:
            return self._with_aborted(run, pieces, run.next_offset)
        # After ten responses without a record, librdkafka reports that a record is too large. So
        # skip batches without records. If nothing follows, a marker moves the client to the end.
        while not has_records(run):
            following = self._read_stored(replica, isolation, run.next_offset, bytes_max)
            if not following.data:
                break
            run = following
        pieces, next_offset = self._context.conversions.for_kafka(replica, run)
        return self._with_aborted(run, pieces, next_offset)

    def _with_aborted(
        self, run: BatchRun, pieces: list[bytes | memoryview], next_offset: int
    ) -> KafkaBatches:
        """Add the aborted transactions that have records in the run. A client drops a producer's
        batches from the listed offset until it sees the abort marker. So a transaction without
        records is not listed: compaction may have removed its marker too."""
        if not run.aborted:
            return pieces, next_offset, ()
        begun = (aborted for aborted in run.aborted if aborted.first_offset < next_offset)
        return pieces, next_offset, AbortedBatches(begun).transactions_in(run.data)

    # Where a read runs

    def prepare(self, replica: Replica, offset: int) -> bool:
        """Return False if a read at ``offset`` would wait for the archive. The download then runs
        in the background, and calls ``moved`` on the replica's readers. Raises ServiceError if it
        has just failed. A client of several partitions serves the others in the meantime."""
        if self.archived is None or not _is_archived(replica.log, offset):
            return True
        return self.archived.prepare(replica, offset)

    def read_now[T, *Arguments](
        self,
        replica: Replica,
        offset: int,
        read: Callable[[*Arguments], T | None],
        *arguments: *Arguments,
    ) -> T | None:
        """Call ``read`` on the event loop if the records at ``offset`` are in memory. Return None
        if the read belongs on the pool, because the records are cold or ``read`` returned None.
        Raises ServiceError."""
        if not replica.log.reads_from_memory(offset):
            return None
        try:
            return read(*arguments)
        except UnloadedError:
            return None
        except StorageError as error:
            raise replica.read_error(error) from None

    def wait_s(self, replica: Replica, offset: int) -> float:
        """Return the seconds until the budget for cold reads allows a read at ``offset``."""
        if replica.log.reads_from_memory(offset):
            return 0.0
        return self._context.cold_reads.wait_s(self._context.loop_time())

    def submit[T](
        self,
        replica: Replica,
        offset: int,
        job: Callable[[], T],
        size_of: Callable[[T], int] | None,
        done: Callable[[PoolRead[T]], None],
    ) -> None:
        """Run ``job``, which reads at ``offset``, on the pool, and then call ``done`` on the event
        loop. ``size_of`` returns the bytes that a cold read is charged for; call ``wait_s`` first.
        If it is None, the read is exempt from the budget."""
        charged = None if replica.log.reads_from_memory(offset) else size_of
        complete = PoolRead(self._context, replica, charged, done).complete

        def complete_or_fill(value: T | None, error: BaseException | None) -> None:
            if isinstance(error, UNFINISHED):
                self._filler.finish_then(replica.log, job, error.fill, complete)
            else:
                complete(value, error)

        self._context.reads.submit(job, complete_or_fill)

    async def read_on_pool[T](
        self,
        replica: Replica,
        offset: int,
        job: Callable[[], T],
        size_of: Callable[[T], int],
        check: Callable[[], None] | None = None,
    ) -> T:
        """Wait for the budget, ``submit`` the job and return its result. ``check`` is called after
        the wait, and may raise to prevent the read. Raises ServiceError."""
        if wait_s := self.wait_s(replica, offset):
            await asyncio.sleep(wait_s)
        if check is not None:
            check()
        future: asyncio.Future[PoolRead[T]] = asyncio.get_running_loop().create_future()
        self.submit(replica, offset, job, size_of, partial(_set_unless_cancelled, future))
        return (await future).result()


def _is_archived(log: Log, offset: int) -> bool:
    # In this order, so that a concurrent deletion, which raises both, does not look like eviction.
    return log.local_start_offset > offset >= log.start_offset


def _archived_end(log: Log, latest_offset: int) -> int | None:
    """Return the end of the readable offsets that only the archive has, or None without any."""
    end_offset = min(log.local_start_offset, latest_offset)
    return end_offset if log.start_offset < end_offset else None


def _set_unless_cancelled[T](future: asyncio.Future[T], value: T) -> None:
    if not future.done():
        future.set_result(value)
