"""Publishes the lines that requests write to a partition in one event loop iteration as one batch.

A batch has a fixed cost on the leader and on every follower, and a forwarded batch needs a call of
its own. Nothing waits here for further requests: ``runtime.rpc.gathering`` makes them coincide.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from contextvars import Context

from millstream.transport.tracebacks import without_tracebacks
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.partition_lines import PartitionLines
from millstream_server.logs.ingestion.shared_lines import Outcome, SharedLines, rights_of
from millstream_server.runtime.rpc.callers import Caller

_Publish = Callable[[str, int, PartitionLines, Caller], Awaitable[int]]


class _OpenBatch(SharedLines):
    """A batch that has not been published, with a future for each of its requests."""

    def __init__(self) -> None:
        super().__init__()
        self.waiters: list[asyncio.Future[bool]] = []


class SharedBatches:
    """Each batch is published by a task of its own, so a cancelled request affects no other."""

    def __init__(self, publish: _Publish) -> None:
        self._publish = publish
        self._loop = asyncio.get_running_loop()
        self._open: dict[Hashable, _OpenBatch] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def publish(
        self,
        destination: tuple[str, int],
        lines: PartitionLines,
        caller: Caller,
        size_bytes: int,
        batch_bytes_max: int,
    ) -> bool:
        """Return True once the lines are stored, or False if the caller must publish them itself.
        Raises ServiceError like ``LinePublisher.publish_lines``."""
        key = destination, rights_of(caller)
        batch = self._open.get(key)
        if size_bytes > batch_bytes_max:
            if batch is not None:  # It may have an earlier request of the same sender.
                await asyncio.sleep(0)
            return False
        if batch is None or batch.size_bytes + size_bytes > batch_bytes_max:
            batch = self._open[key] = _OpenBatch()
            # The work is for all senders, so it has neither the context nor the deadline of the
            # first.
            run = self._run(key, batch, destination, caller._replace(deadline_s=None))
            self._tasks.add(task := self._loop.create_task(run, context=Context()))
            task.add_done_callback(self._tasks.discard)
        batch.add(lines, size_bytes)
        batch.waiters.append(self._loop.create_future())
        return await batch.waiters[-1]

    async def _run(
        self, key: Hashable, batch: _OpenBatch, destination: tuple[str, int], caller: Caller
    ) -> None:
        if self._open.get(key) is batch:
            del self._open[key]
        failure = None
        try:
            await self._publish(*destination, batch.lines, caller)
        except ServiceError as error:
            failure = without_tracebacks(error)
        except BaseException:
            failure = ServiceError(Reason.INTERNAL, "a shared batch failed", indeterminate=True)
            raise
        finally:
            for waiter, outcome in zip(batch.waiters, batch.outcomes(failure), strict=True):
                _settle(waiter, outcome)
            batch.waiters.clear()  # The traceback of a waiter's error will refer to the batch.


def _settle(waiter: asyncio.Future[bool], outcome: Outcome) -> None:
    if waiter.cancelled():
        return
    if isinstance(outcome, ServiceError):
        waiter.set_exception(outcome)
    else:
        waiter.set_result(outcome)
