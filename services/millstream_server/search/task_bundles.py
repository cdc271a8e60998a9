"""Bundles the small scans for alerts, so that one task of a worker covers many partitions.

The scans of a round reach a leader at about the same time, each in its own call. The first one
waits briefly for the others. Each call still receives its own result or error.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb

_LINGER_S = 0.02
_TASKS_PER_BUNDLE = 32
# The lines of a larger chunk cost more than the fixed cost that a bundle saves.
_SMALL_RECORDS = 256
#: The limit for a chunk in a bundle, both as it is stored and after decompression.
SMALL_BYTES = 256 * 1024

_Run = Callable[[pb.ScanTask], Awaitable[pb.ScanResult]]


def suits_bundle(task: pb.ScanTask) -> bool:
    """True for a count of a few new records. A slow query is scanned alone, and must not
    delay other queries, so a scan for a single query is never bundled."""
    request = task.request
    return (
        request.is_urgent
        and not request.standing.is_backlog
        and len(request.standing.queries) > 1
        and request.end_offset - request.start_offset <= _SMALL_RECORDS
        and 0 < task.segment.size_bytes <= SMALL_BYTES
    )


class _Bundle:
    def __init__(self, run: _Run) -> None:
        self.tasks: list[pb.ScanTask] = []
        self.closed = asyncio.Event()
        #: The number of calls that wait for the result.
        self.callers = 0
        self.result = asyncio.create_task(self._run(run), name="scan-bundle")

    async def _run(self, run: _Run) -> pb.ScanResult | None:
        """Returns None if each task must run alone."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_LINGER_S):
                await self.closed.wait()
        self.closed.set()
        if len(self.tasks) > 1:
            with suppress(ServiceError):  # A chunk that crashes its worker must fail no other.
                return await run(pb.ScanTask(bundled=self.tasks))
        return None


class TaskBundles:
    """Passes concurrent tasks to ``run`` as one task."""

    def __init__(self, run: _Run) -> None:
        self._run = run
        self._latest: _Bundle | None = None

    async def run(self, task: pb.ScanTask) -> pb.ScanResult:
        """Scan a chunk. Raises ServiceError."""
        bundle = self._latest
        if bundle is None or bundle.closed.is_set():
            bundle = self._latest = _Bundle(self._run)
        index = len(bundle.tasks)
        bundle.tasks.append(task)
        if len(bundle.tasks) >= _TASKS_PER_BUNDLE:
            bundle.closed.set()
        bundle.callers += 1
        try:
            result = await asyncio.shield(bundle.result)
        finally:
            bundle.callers -= 1
            if not bundle.callers:
                bundle.result.cancel()
                if self._latest is bundle:
                    self._latest = None
        if result is None or index >= len(result.bundled):
            return await self._run(task)
        return result.bundled[index]
