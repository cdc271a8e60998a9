"""Holds back appends until a worker has applied their policies.

There is one queue and one worker, so the appends of a partition keep their order. The appends that
arrive while the worker is busy go to it together, and share the fixed cost of a task.
Concurrent senders therefore also wait briefly for each other.

A task may outlast the request timeout of its sender. The retries then share its result, because the
worker would otherwise receive them faster than it can finish them.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from itertools import islice, takewhile

import structlog
from msgspec import Struct

from millstream.record import parse_header
from millstream.v1.broker_service_pb2 import ACKS_NONE
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.rejected_records import RejectedRecordsError
from millstream_server.broker.state.appends import Append, AppendDone
from millstream_server.policies.binary_records import rejection_of
from millstream_server.policies.broker.counts import PolicyCounters
from millstream_server.policies.records import failure_of
from millstream_server.policies.rewriter import Rewriter
from millstream_server.policies.rewriting.messages import (
    RewriteRequest,
    RewriteResult,
    RuleCount,
    TopicRules,
)
from millstream_server.storage.model.appends import IncomingBatch

# These limit the worker's memory. The batches may be compressed, so their records count too.
_TASK_BYTES_MAX = 1024 * 1024
_TASK_RECORDS_MAX = 8192
# After a task that took this long, the queue is searched for retries of its appends.
_SLOW_TASK_S = 1.0
# The longest time for which an append waits for those of other senders.
_LINGER_S = 0.02
_log = structlog.get_logger()


class _WaitingAppend(Struct):
    append: Append
    rules: TopicRules
    done: Callable[[ServiceError | None], None]
    #: The result of an earlier attempt of this append.
    result: RewriteResult | None = None

    @property
    def request(self) -> RewriteRequest:
        """The worker's input for this append."""
        return RewriteRequest(self.rules, [batch.data for batch in self.append.batches])


class AppendQueue:
    """Runs on the event loop. The budget for bytes in flight bounds its length."""

    def __init__(self, rewriter: Rewriter, counters: PolicyCounters) -> None:
        self._rewriter = rewriter
        self._counters = counters
        self._waiting: deque[_WaitingAppend] = deque()
        self._task: asyncio.Task[None] | None = None
        self._logged_problem = ""
        # The length of the queue at the end of the last task, which tells the number of senders.
        self._expected_count = 1
        self._has_arrival = asyncio.Event()

    def add(
        self, append: Append, rules: TopicRules, done: Callable[[ServiceError | None], None]
    ) -> None:
        """Queue an append. ``done`` is called once its batches may be stored, or with an error."""
        self._waiting.append(_WaitingAppend(append, rules, done))
        self._has_arrival.set()
        if self._task is None or self._task.done():
            # The work is for all senders, so it must not count as that of the first.
            self._task = asyncio.create_task(
                self._run(), name="broker-applies-policies", context=Context()
            )

    async def close(self) -> None:
        """Reject the appends that still wait."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        while self._waiting:
            self._finish(ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping"))

    async def _run(self) -> None:
        while self._waiting:
            if len(self._waiting) < self._expected_count:
                await self._linger()
            results = await self._next_results()
            self._expected_count = len(self._waiting)
            for result in results:
                self._finish(self._take(self._waiting[0], result))

    async def _linger(self) -> None:
        """Wait for the senders of the last task, unless the next task is already full."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_LINGER_S):
                while len(self._waiting) < self._expected_count and not self._full_count():
                    self._has_arrival.clear()
                    await self._has_arrival.wait()

    async def _next_results(self) -> list[RewriteResult]:
        """Return the results of the first appends. These stay in the queue until they finish."""
        if (known := self._waiting[0].result) is not None:
            return [known]
        first = islice(self._waiting, self._full_count())
        requests = [each.request for each in takewhile(lambda each: each.result is None, first)]
        now_s = asyncio.get_running_loop().time
        start_s = now_s()
        results = await self._results(requests)
        if now_s() - start_s >= _SLOW_TASK_S:
            self._share_with_retries(requests, results)
        return results

    def _share_with_retries(
        self, requests: Sequence[RewriteRequest], results: Sequence[RewriteResult]
    ) -> None:
        """Give the results to the later appends that have the same rules and batches."""
        by_batches = {
            tuple(request.batches): (request.rules, result)
            for request, result in zip(requests, results, strict=True)
            if not result.problem
        }
        for waiting in islice(self._waiting, len(requests), None):
            rules, result = by_batches.get(tuple(waiting.request.batches), (None, None))
            if rules == waiting.rules:
                waiting.result = result

    def _full_count(self) -> int | None:
        """Return the number of waiting appends that fill a task, or None if all of them do not."""
        size_bytes = 0
        record_count = 0
        for count, waiting in enumerate(self._waiting, 1):
            size_bytes += sum(batch.header.size for batch in waiting.append.batches)
            record_count += sum(batch.header.record_count for batch in waiting.append.batches)
            if size_bytes >= _TASK_BYTES_MAX or record_count >= _TASK_RECORDS_MAX:
                return count
        return None

    async def _results(self, requests: Sequence[RewriteRequest]) -> list[RewriteResult]:
        try:
            return await self._rewriter.rewrite(requests)
        except ServiceError as error:
            return [RewriteResult(problem=error.message)] * len(requests)

    def _take(self, waiting: _WaitingAppend, result: RewriteResult) -> ServiceError | None:
        """Give an append its new batches, or return the error that rejects it."""
        if result.problem:
            if not result.is_invalid:
                self._note_failure(waiting.rules.topic, result.problem)
            return failure_of(result)
        append = waiting.append
        if append.rejection is not None:  # The sender will send the other records again.
            return None
        counts = result.counts
        # A sender without acknowledgements could not send the other records again.
        if result.rejected and append.acks != ACKS_NONE:
            append.rejection = rejection_of(counts, result.rejected)
            counts = tuple(count for count in counts if count.rejected_count)
        elif result.batches is not None:
            append.batches = [IncomingBatch(data, parse_header(data)) for data in result.batches]
            append.was_converted = append.from_kafka
        if counts:
            append.done = partial(self._count, waiting.rules, counts, append.done)
        return None

    def _finish(self, error: ServiceError | None) -> None:
        waiting = self._waiting.popleft()
        try:
            waiting.done(error)
        except Exception:  # noqa: BLE001 - the other appends must not wait forever
            _log.exception("cannot complete an append", topic=waiting.rules.topic)

    def _count(
        self,
        rules: TopicRules,
        counts: Sequence[RuleCount],
        done: AppendDone,
        append: Append,
        error: ServiceError | None,
    ) -> None:
        """Count only the records that were appended or rejected, and not their duplicates."""
        if append.appended_at_s or isinstance(error, RejectedRecordsError):
            self._counters.add(rules, counts)
        done(append, error)

    def _note_failure(self, topic_name: str, problem: str) -> None:
        self._counters.failed_appends += 1
        if problem != self._logged_problem:
            self._logged_problem = problem
            _log.error(
                "rejecting writes, because their policies cannot be applied",
                topic=topic_name,
                reason=problem,
            )
