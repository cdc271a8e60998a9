"""Makes the calls to the leaders that the standing queries need, and retries them."""

import asyncio
from collections import defaultdict
from collections.abc import Coroutine, Iterable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from millstream.shared.wording import incomplete_read
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.client_tasks import start_subtask
from millstream_server.search.gather.context import SearchContext
from millstream_server.search.gather.leaders import Leaders
from millstream_server.search.standing.reading.partitions import ReadFailure, StandingPartition
from millstream_server.search.standing.reading.progress import StandingProgress
from millstream_server.search.standing.reading.scan_queue import ScanQueue
from millstream_server.search.standing.reading.scans import SharedScan, regrouped
from millstream_server.search.standing.reading.surveys import finish_check

# The pause before a retry grows with the age of the failure, unless the metadata changes.
_RETRY_MS_MIN = 100
_RETRY_MS_MAX = 2000
# A call also fails as soon as its leader is fenced.
_SCAN_TIMEOUT_MS = 15_000
# Adding a result pauses after this time, and waiting callers are woken at most this often.
_STEP_MS = 5
_NOTIFY_S = 0.02


class StandingCalls:
    """Each leader has its own calls, so a frozen leader delays only its own partitions."""

    def __init__(
        self, context: SearchContext, progress: StandingProgress, caller: Caller, *, is_urgent: bool
    ) -> None:
        """Urgent scans run on the workers for alerts, and the others on those for searches."""
        self._is_urgent = is_urgent
        self._routing = context.routing
        self._now_ms = context.clock.monotonic_ms
        self._progress = progress
        if is_urgent:
            context = replace(context, forward_timeout_ms=_SCAN_TIMEOUT_MS)
        self.leaders = Leaders(replace(context, failover_ms=0), caller)
        self._image = self._routing.image
        self._image_changed_ms = 0
        self._queues: defaultdict[int | None, ScanQueue] = defaultdict(ScanQueue)
        self._failed: list[SharedScan] = []
        self._polling: set[StandingPartition] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_due = asyncio.Event()
        self._changed = asyncio.Event()
        self._crash: BaseException | None = None
        self._must_regroup = False
        self._is_closed = False

    def proceed(self) -> None:
        """Act on a change of the queries or the round. Raises the error of a crashed task."""
        if self._crash is not None:
            raise self._crash
        if not self._tasks:
            self._start(self._run())
        self._select()
        self._is_due.set()

    def _select(self) -> None:
        """Apply the current topics and permissions."""
        if self._image is not self._routing.image:
            self._image = self._routing.image
            self._image_changed_ms = self._now_ms()
        self._enqueue(self._progress.select(self._image))

    def regroup(self) -> None:
        """Act on a newly preferred query. Queries that are preferred together share their scans."""
        self._must_regroup = True
        self._is_due.set()

    async def settled(self, name: str, patience_ms: int) -> None:
        """Wait while ``StandingProgress.is_waiting``. Raises the error of a crashed task."""
        self.proceed()
        round_ms = self._progress.round_ms
        while not self._is_closed and self._progress.is_waiting(name, round_ms, patience_ms):
            await self._changed.wait()
            if self._crash is not None:
                raise self._crash

    async def close(self) -> None:
        """Cancel all calls."""
        self._is_closed = True
        self._notify()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _run(self) -> None:
        while True:
            self._is_due.clear()
            self._select()
            if self._must_regroup:
                self._must_regroup = False
                waiting = [scan for queue in self._queues.values() for scan in queue.take_stored()]
                self._enqueue(regrouped(waiting, self._progress.round_ms))
            has_failures = self._start_polls() | self._retry_scans()
            self._notify()
            await asyncio.sleep(_NOTIFY_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(_RETRY_MS_MIN / 1000 if has_failures else None):
                    await self._is_due.wait()

    def _start_polls(self) -> bool:
        """Ask for the missing reports of this round. Returns True if some must wait."""
        by_leader: defaultdict[int | None, list[StandingPartition]] = defaultdict(list)
        round_ms = self._progress.round_ms
        must_wait = False
        for partition in self._progress.partitions.values():
            if partition.polled_ms == round_ms or partition in self._polling:
                continue
            if self._may_retry(partition.failure):
                by_leader[self._leader(partition)].append(partition)
            else:
                must_wait = True
        for leader, partitions in by_leader.items():
            self._polling.update(partitions)
            self._start(self._poll(leader, partitions, round_ms))
        return must_wait

    def _retry_scans(self) -> bool:
        """Queue the failed scans again. Returns True if some must wait."""
        failed = self._failed
        self._failed = []
        for scan in failed:
            if self._may_retry(scan.chunk.failure):
                self._enqueue([scan])
            else:
                self._failed.append(scan)
        return bool(self._failed)

    def _may_retry(self, failure: ReadFailure | None) -> bool:
        if failure is None or failure.last_ms < self._image_changed_ms:
            return True
        age_ms = min(failure.duration_ms, failure.last_ms - self._image_changed_ms)
        return self._now_ms() - failure.last_ms >= min(_RETRY_MS_MIN + age_ms // 4, _RETRY_MS_MAX)

    async def _poll(
        self, leader: int | None, partitions: list[StandingPartition], round_ms: int
    ) -> None:
        places = [partition.place for partition in partitions]
        is_test = not (self._progress.is_live or self._is_urgent)
        call = self.leaders.log_ranges(places, wait=False, wait_for_transactions=is_test)
        if leader is not None and leader != self._routing.node_id:
            call = unless_fenced(call, leader, lambda: self._routing.image)
        try:
            logs = await call
        except ServiceError as error:
            failed = pb.LogRange(error=error.reason.number, message=error.message)
            logs = dict.fromkeys(places, failed)
        self._polling.difference_update(partitions)
        for partition in partitions:
            log = logs[partition.place]
            if log.error:
                partition.failure = ReadFailure(log.message, self._now_ms(), partition.failure)
            elif is_test and log.HasField("blocking"):
                cause = self.leaders.blocking_message(partition.place, log)
                message = incomplete_read("the test", [cause])
                raise ServiceError(Reason.INVALID_TRANSACTION_STATE, message)
            else:
                self._enqueue(self._progress.polled(partition, log, round_ms))

    def _enqueue(self, scans: Iterable[SharedScan]) -> None:
        for scan in scans:
            self._queues[self._leader(scan.chunk.partition)].add(scan)
        for queue in self._queues.values():
            while (started := queue.start()) is not None:
                self._start(self._scan(started, queue))

    async def _scan(self, scan: SharedScan, queue: ScanQueue) -> None:
        progress = self._progress
        chunk = scan.chunk
        following = []
        response = None
        try:
            request = scan.request(is_urgent=self._is_urgent)
            if request is not None:
                response = await self.leaders.search_chunk(chunk.partition.place, request)
                scan.check(response)
                await self._add(scan, response)
                following = scan.finish(response, progress.round_ms)
        except ServiceError as error:
            chunk.failure = ReadFailure(error.message, self._now_ms(), chunk.failure)
            self._failed.append(scan)
        queue.finish(scan)
        finish_check(scan, response)
        self._enqueue(following + progress.extend(chunk.partition))

    async def _add(self, scan: SharedScan, response: pb.SearchSpanResponse) -> None:
        pause_ms = self._now_ms() + _STEP_MS
        for _ in scan.add(response, self._progress.round_ms):
            if self._now_ms() >= pause_ms:
                await asyncio.sleep(0)
                pause_ms = self._now_ms() + _STEP_MS
        self._progress.limit_memory()

    def _leader(self, partition: StandingPartition) -> int | None:
        state = self._routing.image.partition(partition.place.topic_id, partition.place.number)
        return None if state is None else state.leader_id

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        if self._is_closed:
            work.close()
            return
        task = start_subtask(work)
        self._tasks.add(task)
        task.add_done_callback(self._finished)

    def _finished(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._is_due.set()
        if not self._is_closed and (task.cancelled() or task.exception() is not None):
            cancelled = RuntimeError("a call to a leader was cancelled")
            self._crash = cancelled if task.cancelled() else task.exception()
            self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
