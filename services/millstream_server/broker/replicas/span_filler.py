"""Completes the reads that need a worker to rebuild batches from a sealed or archived segment.

A read waits for its worker on the event loop, so the threads stay free for other reads. It then
runs again from its beginning, and thus also notices that its segment was replaced or deleted.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial

from msgspec import Struct

from millstream.transport.shielding import shield
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.features.sealing import SealedJobs
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.resources.jobs import run_job
from millstream_server.storage.log.filled_spans import CACHE_BYTES, FilledSpan
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.log_reader import accept_fill
from millstream_server.storage.log.sealed_reads import RequestedFill, UnfilledError
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.sealed.jobs import Job, Result

_ATTEMPTS = 3
# A span is evicted when it has not been used for between one and two of these periods.
_UNUSED_S = 10


class ArchivedFill(Struct, frozen=True):
    """The counterpart of ``RequestedFill`` for archived records. ``load`` caches a span under
    ``name``."""

    name: str
    offset: int
    is_ahead: bool
    load: Callable[[], Awaitable[FilledSpan | None]]


class UnloadedError(StorageError):
    """The read must be retried, after archived records have been loaded."""

    def __init__(self, fill: ArchivedFill) -> None:
        super().__init__("the records are archived, and have not been loaded yet")
        self.fill = fill


# The errors after which ``SpanFiller`` completes a read.
UNFINISHED = (UnfilledError, UnloadedError)


async def run_with_retries(workers: SealedJobs, job: Job) -> Result:
    """Run a job, and retry it if its worker exits. Raises StorageError, because clients of both
    protocols retry a read after that error."""
    for _ in range(_ATTEMPTS):
        try:
            return await workers.run(job)
        except ServiceError as error:
            if error.reason != Reason.UNAVAILABLE:
                raise
            cause = error.message
    raise StorageError(f"sealed records cannot be read now: {cause}")


class SpanFiller:
    """The reads of one broker that wait for workers. Call its methods on the event loop."""

    def __init__(self, context: BrokerContext) -> None:
        self._context = context
        # Readers of the same records, such as two followers, share one job.
        self._fills: dict[tuple[str, int], asyncio.Task[FilledSpan | None]] = {}
        # The event loop keeps only weak references to tasks.
        self._reads: set[asyncio.Task[None]] = set()
        self._is_evicting = False

    async def finish[T](
        self, log: Log, read: Callable[[], T], fill: RequestedFill | ArchivedFill
    ) -> T:
        """Return the result of a read that is ``UNFINISHED``, or raise its exception."""
        # A read may need several spans at once. Other readers must not evict them while it waits
        # for the next span, or it might never finish.
        held: deque[FilledSpan] = deque()

        def read_again() -> T:
            for span in held:
                log.directory.filled.keep(span)
            return read()

        while True:
            task = self._start(log, fill)
            if not fill.is_ahead and (filled := await shield(task)) is not None:
                while sum(span.memory_bytes for span in held) > CACHE_BYTES // 2:
                    held.popleft()
                held.append(filled)
            try:
                return await run_job(self._context.reads, read_again)
            except UNFINISHED as error:
                fill = error.fill
            finally:
                self._evict_later()

    def finish_then[T](
        self,
        log: Log,
        read: Callable[[], T],
        fill: RequestedFill | ArchivedFill,
        done: Callable[[T | None, BaseException | None], None],
    ) -> None:
        """Like ``finish``, but call ``done`` with the result or the exception."""

        async def finish() -> None:
            try:
                value = await self.finish(log, read, fill)
            except Exception as error:  # noqa: BLE001 - the caller handles it
                done(None, error)
            else:
                done(value, None)

        task = asyncio.create_task(finish(), name="sealed-read")
        self._reads.add(task)
        task.add_done_callback(self._reads.discard)

    def _start(
        self, log: Log, fill: RequestedFill | ArchivedFill
    ) -> asyncio.Task[FilledSpan | None]:
        name = fill.job.parquet_path if isinstance(fill, RequestedFill) else fill.name
        key = name, fill.offset
        if key not in self._fills:
            self._fills[key] = asyncio.create_task(self._fill(log, name, fill), name="fill")
            self._fills[key].add_done_callback(partial(self._filled, key))
        return self._fills[key]

    async def _fill(
        self, log: Log, name: str, fill: RequestedFill | ArchivedFill
    ) -> FilledSpan | None:
        # Another job may have finished since the read has looked.
        if (span := log.directory.filled.find(name, fill.offset)) is not None:
            return span
        if isinstance(fill, ArchivedFill):
            return await fill.load()
        result = await run_with_retries(self._context.sealing.fills, fill.job)
        return await run_job(self._context.reads, partial(accept_fill, log, fill, result))

    def _filled(self, key: tuple[str, int], task: asyncio.Task[FilledSpan | None]) -> None:
        del self._fills[key]
        if not task.cancelled() and task.exception() is None:
            self._evict_later()

    def _evict_later(self) -> None:
        if not self._is_evicting:
            self._is_evicting = True
            self._context.call_later(_UNUSED_S, self._evict)

    def _evict(self) -> None:
        self._is_evicting = False
        spans = self._context.directory.filled
        spans.drop_unused()
        if spans.size_bytes:
            self._evict_later()
