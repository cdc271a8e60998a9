"""Bundles concurrent scans, so that one task of a worker covers many partitions and files.

The scans of a search, or of a round of alerts, reach a leader at about the same time, each in its
own call. The first one waits briefly for the others. Each call receives its own result or error.

A worker stops a bundle when its time is used up. If it has scanned 10 of 30 chunks by then, the
others become two bundles of 10, which can run on two workers. Long scans thus end up alone.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.scan.small_chunks import SMALL_BYTES, suits_joint_count

_LINGER_S = 0.002
# No person waits for the new records of alerts, and their bundles save the most.
_NEW_RECORDS_LINGER_S = 0.02
_TASKS_PER_BUNDLE = 32


def suits_bundle(task: pb.ScanTask) -> bool:
    """True if a task may wait for others. A slow alert query is scanned alone, and must not delay
    other queries, so a scan for a single such query is never bundled."""
    request = task.request
    if task.ByteSize() > SMALL_BYTES:  # An archived chunk can bring its records with it.
        return False
    if not request.HasField("standing"):
        return request.search_id != 0
    is_shared = len(request.standing.queries) > 1
    return is_shared and (request.standing.is_backlog or suits_joint_count(task))


class _BundleKey(NamedTuple):
    search_id: int
    is_urgent: bool
    has_new_records: bool


class _Call(NamedTuple):
    task: pb.ScanTask
    result: asyncio.Future[pb.ScanResult]


class TaskBundles:
    """Passes concurrent tasks of the same search to ``run`` as one task."""

    def __init__(self, run: Callable[[pb.ScanTask], Awaitable[pb.ScanResult]]) -> None:
        self._run = run
        self._lingering: dict[_BundleKey, list[_Call]] = {}

    async def run(self, task: pb.ScanTask) -> pb.ScanResult:
        """Scan a chunk. Raises ServiceError."""
        loop = asyncio.get_running_loop()
        request = task.request
        has_new_records = request.HasField("standing") and not request.standing.is_backlog
        key = _BundleKey(request.search_id, request.is_urgent, has_new_records)
        if key not in self._lingering:
            self._lingering[key] = []
            linger_s = _NEW_RECORDS_LINGER_S if has_new_records else _LINGER_S
            loop.call_later(linger_s, self._end_linger, key)
        elif _is_abandoned(self._lingering[key]):
            self._lingering[key].clear()
        call = _Call(task, loop.create_future())
        self._lingering[key].append(call)
        return await call.result

    def _end_linger(self, key: _BundleKey) -> None:
        self._divide(self._lingering.pop(key), _TASKS_PER_BUNDLE)

    def _divide(self, calls: Sequence[_Call], size: int) -> None:
        for start in range(0, len(calls), size):
            self._start(calls[start : start + size])

    def _start(self, calls: Sequence[_Call]) -> None:
        if _is_abandoned(calls):
            return
        bundle = asyncio.create_task(self._serve(calls), name="scan-bundle")

        def cancel_if_abandoned(_: object) -> None:
            if _is_abandoned(calls):
                bundle.cancel()

        for call in calls:
            call.result.add_done_callback(cancel_if_abandoned)

    async def _serve(self, calls: Sequence[_Call]) -> None:
        try:
            results = await self._results([call.task for call in calls])
        except Exception as error:  # noqa: BLE001 (the calls raise it)
            for call in calls:
                if not call.result.cancelled():
                    call.result.set_exception(error)
            return
        for call, result in zip(calls, results, strict=False):
            if not call.result.cancelled():
                call.result.set_result(result)
        self._divide(calls[len(results) :], max(1, len(results)))

    async def _results(self, tasks: Sequence[pb.ScanTask]) -> Sequence[pb.ScanResult]:
        """Return the results of the first tasks."""
        if len(tasks) == 1:
            return [await self._run(tasks[0])]
        with suppress(ServiceError):  # A chunk that crashes its worker must fail no other.
            return (await self._run(pb.ScanTask(bundled=tasks))).bundled
        return []


def _is_abandoned(calls: Sequence[_Call]) -> bool:
    return all(call.result.cancelled() for call in calls)
