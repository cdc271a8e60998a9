"""Slowly reads each log of a broker up to its recovery point, and verifies all checksums.

Without the scrub, corruption in records that are never read would be found only when they are
needed, possibly after the last intact replica is gone (invariant 31, checksums). A corrupt log that
the scrub finds is repaired from the leader, like any other.
"""

import asyncio

import structlog

from millstream_server.broker.replicas.byte_rate import ByteRate
from millstream_server.broker.replicas.jobs import run_job
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.runs import measure
from millstream_server.storage.model.errors import LogGoneError, OffsetOutOfRangeError, StorageError
from millstream_server.storage.model.run import Run

_log = structlog.get_logger()
# The size of one read. It is small because other readers queue behind it.
_READ_BYTES = 128 * 1024
# The first pass is delayed, because a node is busy after it starts.
_FIRST_MS = 10 * 60 * 1000
_PAUSE_MS_MIN = 100


class Scrub:
    """Verifies all logs repeatedly, at most once per interval. It runs on the event loop, and its
    reads run on the read pool."""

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
        context, log = self._context, replica.log
        offset = log.local_start_offset
        while log.failure is None and offset < log.recovery_point:
            wait_ms = rate.wait_ms(context.clock.monotonic_ms())
            if wait_ms:
                await asyncio.sleep(wait_ms / 1000)
                continue
            try:
                run = await self._read(replica, offset)
            except OffsetOutOfRangeError:
                if offset >= log.local_start_offset:
                    return  # the log was truncated; the next pass verifies all of it
                offset = log.local_start_offset  # records were deleted meanwhile
                continue
            except LogGoneError:
                return
            except StorageError as error:
                _log.warning(
                    "old records cannot be verified",
                    topic=replica.state.topic,
                    partition=replica.state.number,
                    reason=str(error),
                )
                replica.note_failure(error)
                return
            if run.next_offset <= offset:
                return
            rate.take(len(run.data))
            context.counters.scrubbed_bytes += len(run.data)
            offset = run.next_offset

    async def _read(self, replica: Replica, offset: int) -> Run:
        log = replica.log
        end_offset = log.recovery_point

        def read() -> Run:
            return measure(log.read(offset, _READ_BYTES, end_offset, verified=True), offset)

        return await run_job(self._context.reads, read)
