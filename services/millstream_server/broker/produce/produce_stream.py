"""Serves one `Produce` stream: reads requests with batches, and sends their results.

A request becomes one append per partition, within the callback that received it. All results of one
event loop iteration are sent in one message. The bytes of in-flight requests are limited per
connection and per broker, and requests above a limit are rejected (invariant 40, bounded
resources).
"""

import asyncio
import contextlib
from functools import partial
from typing import Any

from msgspec import Struct

from millstream.transport.tracebacks import without_tracebacks
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.rejected_records import rejected_indexes
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.produce.validation import check_conditions
from millstream_server.broker.replicas.completion import complete
from millstream_server.broker.state.appends import Append
from millstream_server.runtime.rpc.access import TOPIC, TRANSACTIONAL_ID
from millstream_server.runtime.rpc.account import WRITING
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.gate import ACCESS_LOST
from millstream_server.runtime.rpc.outlet import Outlet
from millstream_server.runtime.rpc.requests import unknown_field_at_top
from millstream_server.runtime.rpc.rows import RequestStream

_ACKS = frozenset(pb.Acks.values())
# How often a stream with acks=0 checks whether the in-flight budget has capacity again.
_BUDGET_RETRY_S = 0.05
# How often a stream that waits for a quota reports this to the producer.
_QUOTA_NOTICE_S = 1.0


class _PendingProduce(Struct):
    """A request with partitions that have no result yet."""

    correlation_id: int
    left: int
    # True if the producer wants no results (acks=0).
    silent: bool
    # The bytes that the request holds in the budgets.
    size: int = 0


class ProduceStream:
    """The state of one stream. Everything runs on the event loop."""

    def __init__(self, appender: Appender, stream: RequestStream, caller: Caller) -> None:
        self._appender = appender
        self._stream = stream
        self._from_node = caller.from_node
        self._has_checked_lines = caller.has_checked_lines
        self._denial = caller.access.denial
        self._account = caller.account
        self._config = appender.config
        self._counters = appender.counters
        self._budget = ByteBudget(
            self._config.inflight_bytes_connection_max, "connection", appender.budget
        )
        self._outlet = Outlet(stream, appender.soon, self._next_message)
        # The next message, the number of results in it, and the time of its first result.
        self._response = pb.ProduceResponse()
        self._unsent = 0
        self._first_result_s = 0.0
        self._unanswered = 0
        # Repeats the notice about a quota, and whether that notice must be sent without results.
        self._notice_timer: asyncio.TimerHandle | None = None
        self._is_notice_due = False
        # A request with acks=0 that waits for the budget, with its size.
        self._held: tuple[int, Any] | None = None
        self._time = asyncio.get_running_loop().time

    async def run(self) -> None:
        """Serve until the client ends the stream. Raises ServiceError INVALID_REQUEST."""
        async with self._outlet.open():
            try:
                await self._wait_for_quotas()
                while await self._stream.read_each(self._take):
                    await self._wait_for_capacity()
                    if self._account.limited:
                        await self._wait_for_quotas()
            except ServiceError:
                await self._outlet.until(self._is_answered)
                raise
            except asyncio.CancelledError as cancelled:
                # Without its results, a producer would send the stored batches again.
                if ACCESS_LOST in cancelled.args:
                    await self._outlet.until(self._is_answered)
                raise
            await self._outlet.until(self._is_answered)

    def _is_answered(self) -> bool:
        return not (self._unanswered or self._unsent)

    def _has_capacity(self) -> bool:
        return self._unsent < self._config.unsent_results_max and self._budget.may_pipeline

    async def _wait_for_capacity(self) -> None:
        while (held := self._held) is not None:
            # Other streams release the broker's budget too, and they do not wake this one.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_BUDGET_RETRY_S):
                    await self._outlet.until(partial(self._budget.has_capacity, held[0]))
            self._held = None
            self._take(held)
        await self._outlet.until(self._has_capacity)

    async def _wait_for_quotas(self) -> None:
        """While the stream is not read, flow control slows the producer down."""
        if self._account.excess(WRITING) is None:
            return
        self._note_quota(send=False)
        try:
            await self._account.wait(WRITING)
        finally:
            if self._notice_timer is not None:
                self._notice_timer.cancel()
                self._notice_timer = None

    def _note_quota(self, *, send: bool) -> None:
        """Name the exceeded quota in the next message, and with ``send`` send it now."""
        if (error := self._account.excess(WRITING)) is not None:
            self._response.exceeded_quota = error.metadata["quota"]
            self._response.quota_message = error.message
            if send:
                self._is_notice_due = True
                self._outlet.wake()
        again = partial(self._note_quota, send=True)
        self._notice_timer = asyncio.get_running_loop().call_later(_QUOTA_NOTICE_S, again)

    def _take(self, sized_request: tuple[int, Any]) -> bool:
        """Process a ``RawProduceRequest``. Returns True if the next one must wait."""
        size, request = sized_request
        # Repeated fields are copied to lists, which are cheaper to iterate.
        acks = request.acks
        entries = request.partitions[:]
        now_s = self._time()
        pending = _PendingProduce(request.correlation_id, len(entries), acks == pb.ACKS_NONE)
        if not pending.left:
            return self._account.limited and self._account.charge_write(size)
        # With acks=0, a producer would never see a THROTTLED error.
        if pending.silent and not self._budget.has_capacity(size):
            self._held = sized_request
            return True
        self._unanswered += 1
        rejection = None
        try:
            self._admit(size, request, acks)
            pending.size = size
        except ServiceError as error:
            rejection = without_tracebacks(error)
        transactional_id = request.transactional_id
        denial = None
        if transactional_id:
            denial = self._denial(TRANSACTIONAL_ID, transactional_id)
        done = partial(self._complete, pending)
        abort = partial(self._abort, pending)
        seen = set()
        for entry in entries:
            topic_id, partition = key = entry.topic_id, entry.partition
            epoch = entry.leader_epoch if entry.HasField("leader_epoch") else None
            append = Append(
                topic_id, partition, entry.batches[:], acks, request.timeout_ms, now_s, done, epoch,
                self._from_node, False, transactional_id, abort, self._has_checked_lines,
            )  # fmt: skip
            failure = denial or self._denial(TOPIC, topic_id) or rejection
            if (failure := failure or _fault_of(entry, twice=key in seen)) is None:
                self._appender.submit(append)
            else:
                complete(append, failure)
            seen.add(key)
        over_quota = self._account.limited and self._account.charge_write(size)
        return over_quota or not self._has_capacity()

    def _admit(self, size: int, request: Any, acks: int) -> None:
        if size > self._config.request_bytes_max:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"the request has {size} bytes, at most {self._config.request_bytes_max} are "
                "accepted",
            )
        if sentence := unknown_field_at_top(request):
            raise ServiceError(Reason.UNSUPPORTED, sentence)
        if acks not in _ACKS:
            raise ServiceError(Reason.INVALID_REQUEST, f"acks: unknown value {acks}")
        self._budget.take(size, self._config.throttle_retry_ms)

    def _complete(
        self, pending: _PendingProduce, append: Append, error: ServiceError | None
    ) -> None:
        now_s = self._time()
        if error is not None:
            self._counters.errors["produce", error.reason] += 1
            if error.reason == Reason.THROTTLED:
                self._counters.throttle_ms += error.retry_after_ms
        if not pending.silent:
            if not self._unsent:
                self._first_result_s = now_s
            self._unsent += 1
            self._add_result(pending.correlation_id, append, error)
        pending.left -= 1
        if not pending.left:
            self._unanswered -= 1
            if pending.size:
                self._budget.give_back(pending.size)
                pending.size = 0
            self._counters.durations["produce"].observe(now_s - append.received_at_s)
        self._outlet.wake()

    def _abort(self, pending: _PendingProduce, error: ServiceError) -> None:
        """Fail the stream, because its next message may have an incomplete result."""
        if pending.size:
            self._budget.give_back(pending.size)
            pending.size = 0
        self._outlet.fail(error)

    def _add_result(self, correlation_id: int, append: Append, error: ServiceError | None) -> None:
        result = self._response.results.add()
        result.correlation_id = correlation_id
        result.topic_id = append.topic_id
        result.partition = append.partition
        if error is not None:
            result.error = error.reason.number
            result.message = error.message
            if error.reason is not Reason.PERMISSION_DENIED:
                result.leader_epoch = self._appender.newest_epoch(append.topic_id, append.partition)
            result.retry_after_ms = error.retry_after_ms
            result.indeterminate = error.indeterminate
            result.retry = error.reason.retry
            result.rejected_records.extend(rejected_indexes(error))
            return
        result.durability = append.durability
        result.leader_epoch = append.acknowledged_epoch
        if append.base_offset is None:
            result.error = Reason.DUPLICATE_SEQUENCE.number
            result.message = "the batches are duplicates whose original offsets are no longer known"
            result.retry = Reason.DUPLICATE_SEQUENCE.retry
        else:
            result.base_offset = append.base_offset
            result.append_timestamp_ms = append.append_timestamp_ms
            result.log_start_offset = append.log_start_offset
            result.dropped_records = append.dropped_count

    def _next_message(self) -> pb.ProduceResponse | None:
        if self._unsent:
            self._counters.stages["respond"].observe(self._time() - self._first_result_s)
        elif not self._is_notice_due:
            return None
        response = self._response
        self._response = pb.ProduceResponse()
        self._unsent = 0
        self._is_notice_due = False
        return response


def _fault_of(entry: Any, *, twice: bool) -> ServiceError | None:
    """Return the reason to reject a partition's entry, or None."""
    if twice:
        return ServiceError(Reason.INVALID_REQUEST, "partitions: the partition appears twice")
    try:
        check_conditions(entry)
    except ServiceError as error:
        return without_tracebacks(error)
    sentence = unknown_field_at_top(entry)
    return ServiceError(Reason.UNSUPPORTED, sentence) if sentence else None
