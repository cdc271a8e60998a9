"""Slowly reads each log of a broker up to its recovery point, and verifies all checksums.

Without the scrub, corruption in records that are never read would be found only when they are
needed, possibly after the last intact replica is gone (invariant 31, checksums). A corrupt log that
the scrub finds is repaired from the leader, like any other.
"""

import asyncio

import structlog

from millstream_protocol.errors import ServiceError
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.sealed_checks import verify_sealed
from millstream_server.broker.resources.byte_rate import ByteRate
from millstream_server.broker.resources.jobs import run_job
from millstream_server.broker.resources.runs import measure
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.sealed_reads import UnfilledError
from millstream_server.storage.model.errors import LogGoneError, OffsetOutOfRangeError, StorageError
from millstream_server.storage.model.run import BatchRun
from millstream_server.storage.segment.sealed_segment import SealedSegment

_log = structlog.get_logger()
# The size of one read. It is small because other readers queue behind it.
_READ_BYTES = 128 * 1024
# The first pass is delayed, because a node is busy after it starts.
_FIRST_MS = 10 * 60 * 1000
_PAUSE_MS_MIN = 100


class Scrub:
    """Verifies all logs repeatedly, at most once per interval. It runs on the event loop, and its
    reads run on the read pool or the sealing worker."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._context = replicas.context

    async def run(self) -> None:
        """Scrub until the task is cancelled. Return immediately if the scrub is disabled."""
        interval_ms = self._context.config.scrub_interval_ms
        if interval_ms is None:
            return
        wait_ms = min(interval_ms, _FIRST_MS)
        while True:
            await asyncio.sleep(max(wait_ms, _PAUSE_MS_MIN) / 1000)
            began_ms = self._context.clock.monotonic_ms()
            await self.go_over_all()
            wait_ms = interval_ms - (self._context.clock.monotonic_ms() - began_ms)

    async def go_over_all(self) -> None:
        """Verify every log that this broker currently has."""
        clock = self._context.clock
        rate = ByteRate(self._context.config.scrub_bytes_per_s, clock.monotonic_ms())
        for key in sorted(self._replicas.by_key):
            replica = self._replicas.by_key.get(key)
            if replica is not None:
                await self._go_over(replica, rate)

    async def _go_over(self, replica: Replica, rate: ByteRate) -> None:
        log = replica.log
        offset = log.local_start_offset
        while log.failure is None and offset < log.recovery_point:
            try:
                next_offset = await self._verify(log, offset, rate)
            except UnfilledError:
                continue  # the segment was sealed meanwhile
            except OffsetOutOfRangeError:
                if offset >= log.local_start_offset:
                    return  # the log was truncated; the next pass verifies all of it
                offset = log.local_start_offset  # records were deleted meanwhile
                continue
            except LogGoneError, ServiceError:
                return  # the log was deleted, or the broker is stopping
            except StorageError as error:
                _log.warning(
                    "old records cannot be verified",
                    topic=replica.state.topic,
                    partition=replica.state.number,
                    reason=str(error),
                )
                replica.note_failure(error)
                return
            if next_offset <= offset:
                return
            offset = next_offset

    async def _verify(self, log: Log, offset: int, rate: ByteRate) -> int:
        """Verify some batches or a whole sealed segment, and return the offset after them."""
        segment = log.segments.holding(offset)
        if isinstance(segment, SealedSegment):
            async for size in verify_sealed(self._context.sealing.rewrites, log, segment):
                await self._pay(size, rate)
            # If the segment was replaced meanwhile, the rewrite has verified the rest of it.
            return segment.tail.next_offset
        end_offset = log.recovery_point

        def read() -> BatchRun:
            return measure(log.read(offset, _READ_BYTES, end_offset, verified=True), offset)

        run = await run_job(self._context.reads, read)
        await self._pay(len(run.data), rate)
        return run.next_offset

    async def _pay(self, size: int, rate: ByteRate) -> None:
        """Count verified bytes, and wait until the rate allows more."""
        self._context.counters.scrubbed_bytes += size
        rate.take(size)
        if wait_ms := rate.wait_ms(self._context.clock.monotonic_ms()):
            await asyncio.sleep(wait_ms / 1000)
