"""Serves one `Produce` stream: reads requests with batches, and sends their results.

The call's own task reads the requests, and a second task writes the results. A request becomes one
append per partition. All results of one event loop iteration are sent in one message. The bytes of
in-flight requests are limited per connection and per broker, and requests above a limit are
rejected (invariant 40, bounded resources).
"""

import asyncio
import contextlib
from typing import Any

import grpc

from millstream.transport.client_tasks import start_subtask
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.produce.validation import check_conditions
from millstream_server.broker.replicas.appends import Append
from millstream_server.runtime.rpc.requests import unknown_field_at_top
from millstream_server.runtime.rpc.rows import Stream

_ACKS = frozenset(pb.Acks.values())
# How often a stream with acks=0 checks whether the in-flight budget has capacity again.
_BUDGET_RETRY_S = 0.05


class _Pending:
    """A request with partitions that have no result yet. It holds its bytes in the budgets."""

    __slots__ = ("correlation_id", "left", "received_at_s", "silent", "size")

    def __init__(
        self, correlation_id: int, size: int, left: int, silent: bool, received_at_s: float
    ) -> None:
        self.correlation_id = correlation_id
        self.size = size
        self.left = left
        self.silent = silent
        self.received_at_s = received_at_s


class ProduceStream:
    """The state of one stream. Everything runs on the event loop."""

    def __init__(self, appender: Appender, peer: str, *, from_node: bool) -> None:
        """``from_node`` is True if the caller is a node of the cluster."""
        self._appender = appender
        self._from_node = from_node
        self._config = appender.config
        self._counters = appender.counters
        self.peer = peer
        self._budget = ByteBudget(
            self._config.inflight_bytes_connection_max, "connection", appender.budget
        )
        self._results: list[pb.ProduceResult] = []
        self._first_result_s = 0.0
        self._wake = asyncio.Event()
        self._taken = asyncio.Event()
        self._unanswered = 0
        self._writing = False
        self._closed = False
        self._loop = asyncio.get_running_loop()

    async def run(self, stream: Stream) -> None:
        """Serve until the client ends the stream. Raises ServiceError INVALID_REQUEST."""
        writing = start_subtask(self._write_results(stream))
        broken: ServiceError | None = None
        try:
            try:
                await self._read_requests(stream)
            except ServiceError as error:
                broken = error
            # gRPC never ends a stream whose handler returns in the middle of a write.
            while self._unanswered or self._results or self._writing:
                self._taken.clear()
                await self._taken.wait()
            if broken is not None:
                raise broken
        finally:
            self._closed = True
            writing.cancel()
            with contextlib.suppress(BaseException):
                await writing

    async def _read_requests(self, stream: Stream) -> None:
        while True:
            received = await stream.read()
            if received is grpc.aio.EOF:
                return
            size, request = received
            if request.acks == pb.ACKS_NONE:
                await self._wait_for_budget(size)
            self.handle(size, request)
            while (
                len(self._results) >= self._config.unsent_results_max
                or not self._budget.may_pipeline
            ):
                self._taken.clear()
                await self._taken.wait()

    async def _wait_for_budget(self, size: int) -> None:
        """Wait for the budget. With acks=0, a producer would never see a THROTTLED error."""
        while not self._budget.has_room(size):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_BUDGET_RETRY_S):
                    self._taken.clear()
                    await self._taken.wait()

    def handle(self, size: int, request: Any) -> None:
        """Process one ``RawProduceRequest`` of ``size`` bytes."""
        now_s = self._loop.time()
        silent = request.acks == pb.ACKS_NONE
        pending = _Pending(request.correlation_id, 0, len(request.partitions), silent, now_s)
        if not pending.left:
            return
        self._unanswered += 1
        try:
            self._admit(size, request)
            pending.size = size
        except ServiceError as error:
            for entry in request.partitions:
                self._complete(pending, entry.topic_id, entry.partition, error, None)
            return
        seen = set()
        for entry in request.partitions:
            key = (entry.topic_id, entry.partition)
            if key in seen:
                twice = ServiceError(
                    Reason.INVALID_REQUEST, "partitions: the partition appears twice"
                )
                self._complete(pending, *key, twice, None)
                continue
            seen.add(key)
            try:
                check_conditions(entry)
                if sentence := unknown_field_at_top(entry):
                    raise ServiceError(Reason.UNSUPPORTED, sentence)
            except ServiceError as error:
                self._complete(pending, *key, error, None)
                continue
            self._submit(pending, request, entry)

    def _admit(self, size: int, request: Any) -> None:
        if size > self._config.request_bytes_max:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"the request has {size} bytes, at most {self._config.request_bytes_max} are "
                "accepted",
            )
        if sentence := unknown_field_at_top(request):
            raise ServiceError(Reason.UNSUPPORTED, sentence)
        if request.acks not in _ACKS:
            raise ServiceError(Reason.INVALID_REQUEST, f"acks: unknown value {request.acks}")
        self._appender.check_open()
        self._budget.take(size, self._config.throttle_retry_ms)

    def _submit(self, pending: _Pending, request: Any, entry: Any) -> None:
        def done(append: Append, error: ServiceError | None) -> None:
            self._complete(pending, append.topic_id, append.partition, error, append)

        self._appender.submit(
            Append(
                entry.topic_id,
                entry.partition,
                entry.batches,
                acks=request.acks,
                timeout_ms=request.timeout_ms,
                received_at_s=pending.received_at_s,
                leader_epoch=entry.leader_epoch if entry.HasField("leader_epoch") else None,
                done=done,
                from_node=self._from_node,
            )
        )

    def _complete(
        self,
        pending: _Pending,
        topic_id: bytes,
        partition: int,
        error: ServiceError | None,
        append: Append | None,
    ) -> None:
        pending.left -= 1
        now_s = self._loop.time()
        if error is not None:
            self._counters.errors["produce", error.reason] += 1
            if error.reason == Reason.THROTTLED:
                self._counters.throttle_ms += error.retry_after_ms
        if not pending.silent and not self._closed:
            if not self._results:
                self._first_result_s = now_s
                self._wake.set()
            self._results.append(
                self._result(pending.correlation_id, topic_id, partition, error, append)
            )
        if not pending.left:
            self._unanswered -= 1
            if pending.size:
                self._budget.give_back(pending.size)
            self._counters.durations["produce"].observe(now_s - pending.received_at_s)
            if self._closed or pending.silent:
                self._taken.set()

    def _result(
        self,
        correlation_id: int,
        topic_id: bytes,
        partition: int,
        error: ServiceError | None,
        append: Append | None,
    ) -> pb.ProduceResult:
        if error is not None:
            return pb.ProduceResult(
                correlation_id=correlation_id,
                topic_id=topic_id,
                partition=partition,
                error=error.reason.number,
                message=error.message,
                leader_epoch=self._appender.newest_epoch(topic_id, partition),
                retry_after_ms=error.retry_after_ms,
                indeterminate=error.indeterminate,
                retry=error.reason.retry,
            )
        assert append is not None
        if append.base_offset is None:
            return pb.ProduceResult(
                correlation_id=correlation_id,
                topic_id=topic_id,
                partition=partition,
                error=Reason.DUPLICATE_SEQUENCE.number,
                message="the batches are duplicates whose original offsets are no longer known",
                durability=append.durability,
                leader_epoch=append.acknowledged_epoch,
                retry=Reason.DUPLICATE_SEQUENCE.retry,
            )
        return pb.ProduceResult(
            correlation_id=correlation_id,
            topic_id=topic_id,
            partition=partition,
            base_offset=append.base_offset,
            append_timestamp_ms=append.append_timestamp_ms,
            log_start_offset=append.log_start_offset,
            durability=append.durability,
            leader_epoch=append.acknowledged_epoch,
        )

    async def _write_results(self, stream: Stream) -> None:
        respond = self._counters.stages["respond"]
        while True:
            await self._wake.wait()
            self._wake.clear()
            if not self._results:
                continue
            results, self._results = self._results, []
            since_s = self._first_result_s
            self._writing = True
            await stream.write(pb.ProduceResponse(results=results))
            self._writing = False
            respond.observe(self._loop.time() - since_s)
            self._taken.set()
