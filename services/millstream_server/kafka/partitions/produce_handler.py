"""Produce: submits one append per partition to the ``Appender`` that handles all writes.

Kafka reads a connection's next request only after it has responded to the previous one. Here the
next request begins as soon as the appends are queued in order, so a producer's batches share syncs
and pushes to followers. A broker with very many requests in flight falls back to Kafka's behavior.
"""

import asyncio
from functools import partial

import structlog
from msgspec import Struct

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.rejected_records import RejectedRecordsError
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.state.appends import Append
from millstream_server.broker.state.record_times import InvalidTimestamp
from millstream_server.kafka.partitions.leaders import Leaders, partition_code
from millstream_server.kafka.partitions.sequence_gaps import (
    RequestedPartition,
    SequenceGaps,
    Sequences,
    sequences_of,
)
from millstream_server.kafka.port.exchange import Exchange
from millstream_server.kafka.protocol.messages import produce

_log = structlog.get_logger()
_ACKS = {0: pb.ACKS_NONE, 1: pb.ACKS_LEADER, -1: pb.ACKS_ALL}
# Reasons for rejecting a batch that a retry cannot fix.
_FINAL = {
    Reason.CORRUPT_BATCH: ErrorCode.CORRUPT_MESSAGE,
    Reason.INTERNAL_TOPIC: ErrorCode.INVALID_TOPIC_EXCEPTION,
    Reason.INVALID_REQUEST: ErrorCode.INVALID_RECORD,
    Reason.RECORD_TOO_LARGE: ErrorCode.MESSAGE_TOO_LARGE,
    Reason.REQUEST_TOO_LARGE: ErrorCode.MESSAGE_TOO_LARGE,
    Reason.UNSUPPORTED: ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,
    Reason.UNSUPPORTED_CODEC: ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
}
# Produce has never had codes of its own for these reasons. Kafka maps them in the same way.
_OF_TRANSACTIONS = {
    Reason.CONCURRENT_TRANSACTIONS: ErrorCode.NOT_ENOUGH_REPLICAS,
    Reason.PRODUCER_FENCED: ErrorCode.INVALID_PRODUCER_EPOCH,
    Reason.TRANSACTION_ABORTED: ErrorCode.INVALID_PRODUCER_EPOCH,
}
# These reasons also close the connection. An application's mistake in one record does not.
_CLOSING = (Reason.CORRUPT_BATCH, Reason.REQUEST_TOO_LARGE)
_FIRST_WITH_TOPIC_IDS = 13
_CAPACITY_RETRY_S = 0.01
# Further rejected records get no message of their own, so that a response stays small.
_EXPLAINED_RECORDS_MAX = 100
# Far longer than a batch waits to be checked on a thread.
_CHECK_MS_MAX = 600_000


class _PendingKafkaProduce(Struct):
    """A request with partitions that have no result yet."""

    exchange: Exchange
    acks: int
    timeout_ms: int
    received_at_s: float
    response: produce.ProduceResponse
    transactional_id: str
    # The pending partitions, plus one while they are still being submitted.
    left: int = 1
    # False if a log would accept the producer's next batch with any sequence number. That batch
    # must then wait for the outcome of this one.
    next_may_follow: bool = True
    # The bytes that the request holds in the budgets.
    held_bytes: int = 0


class _ProducedPartition(Struct):
    """One partition of a request."""

    pending: _PendingKafkaProduce
    topic_id: bytes
    name: RequestedPartition
    is_named_twice: bool
    records: memoryview | None
    result: produce.PartitionProduceResponse
    sequences: Sequences | None = None


class ProduceHandler:
    """The Produce requests of one connection."""

    def __init__(self, appender: Appender, leaders: Leaders) -> None:
        self._appender = appender
        self._leaders = leaders
        self._counters = appender.counters
        self._time = leaders.context.loop_time
        self._budget = ByteBudget(
            appender.config.inflight_bytes_connection_max, "connection", appender.budget
        )
        self._gaps = SequenceGaps()
        self._logged_reasons: set[str] = set()

    def begin(self, request: produce.ProduceRequest, exchange: Exchange) -> None:
        """Begin to serve a Produce request. This is the handler of a ``DirectRoute``."""
        if request.acks not in _ACKS:
            exchange.answer(all_refused(request, ErrorCode.INVALID_REQUIRED_ACKS))
            return
        response = produce.ProduceResponse()
        pending = _PendingKafkaProduce(
            exchange,
            request.acks,
            request.timeout_ms,
            self._time(),
            response,
            request.transactional_id or "",
        )
        parts, is_coming = self._split(request, pending)
        if not is_coming and self._budget.has_capacity(exchange.request_bytes):
            self._budget.take(exchange.request_bytes, 0)
            pending.held_bytes = exchange.request_bytes
            self._submit(pending, parts)
        else:
            exchange.continue_with(self._submit_later(request, pending))
            # With acks=0, a client may close the connection right after sending.
            if not request.acks:
                exchange.on_abandoned = None

    def _split(
        self, request: produce.ProduceRequest, pending: _PendingKafkaProduce
    ) -> tuple[list[_ProducedPartition], bool]:
        """Add an empty result for each partition to the response.

        Returns the partitions in reverse order, so that ``pop`` takes them in request order, and
        whether this broker may be about to become the leader of one of them.
        """
        leaders = self._leaders
        parts = []
        is_coming = False
        named: set[RequestedPartition] = set()
        topics: list[produce.TopicProduceResponse] = []
        pending.response.responses = topics
        for topic in request.topic_data:
            topic_id = leaders.topic_id(topic.name, topic.topic_id)
            results: list[produce.PartitionProduceResponse] = []
            topics.append(produce.TopicProduceResponse(topic_id, results, topic.name))
            for partition in topic.partition_data:
                name = (topic.name or topic_id, partition.index)
                results.append(result := produce.PartitionProduceResponse(partition.index))
                parts.append(
                    _ProducedPartition(
                        pending, topic_id, name, name in named, partition.records, result
                    )
                )
                named.add(name)
                is_coming = is_coming or leaders.is_coming(topic_id, partition.index)
        parts.reverse()
        return parts, is_coming

    async def _submit_later(
        self, request: produce.ProduceRequest, pending: _PendingKafkaProduce
    ) -> None:
        await self._leaders.wait_for_leadership(lambda: self._split(request, pending)[1])
        while not self._budget.has_capacity(pending.exchange.request_bytes):
            self._counters.throttle_ms += int(1000 * _CAPACITY_RETRY_S)
            await asyncio.sleep(_CAPACITY_RETRY_S)
        self._budget.take(pending.exchange.request_bytes, 0)
        pending.held_bytes = pending.exchange.request_bytes
        self._submit(pending, self._split(request, pending)[0])

    def _submit(self, pending: _PendingKafkaProduce, parts: list[_ProducedPartition]) -> None:
        """Submit partitions until this connection's time slice is over, and queue the rest. This
        continues even if the connection closes, so that the budget is released."""
        exchange = pending.exchange
        while parts:
            self._submit_part(pending, parts.pop())
            if parts and (share := exchange.connection.share).budget.time_is_up():
                share.queue(partial(exchange.run, self._submit, pending, parts))
                return
        if pending.next_may_follow and self._budget.may_pipeline:
            exchange.connection.let_next_begin(exchange)
        pending.left -= 1
        if not pending.left:
            self._respond(pending)

    def _submit_part(self, pending: _PendingKafkaProduce, part: _ProducedPartition) -> None:
        pending.left += 1
        topic_id = part.topic_id
        number = part.result.index
        records, part.records = part.records, None  # Only the append keeps the request alive.
        part.sequences = sequences = sequences_of(records)
        if part.is_named_twice:
            refusal = ServiceError(Reason.INVALID_REQUEST, "the request names the partition twice")
            self._done(part, None, refusal)
            return
        if sequences is not None and (earlier := self._gaps.take(part.name, sequences)):
            self._done(part, None, earlier)
            return
        if sequences is not None and (replica := self._leaders.by_key.get((topic_id, number))):
            checked_by_ms = self._leaders.context.clock.monotonic_ms() + _CHECK_MS_MAX
            pending.next_may_follow &= replica.log.checks_sequence(sequences[0], checked_by_ms)
        self._appender.submit(
            Append(
                topic_id,
                number,
                (),
                acks=_ACKS[pending.acks],
                timeout_ms=max(0, pending.timeout_ms),
                received_at_s=pending.received_at_s,
                done=partial(self._done, part),
                abort=partial(self._abort, pending),
                from_kafka=True,
                transactional_id=pending.transactional_id,
                kafka_records=records or b"",
            )
        )

    def _done(
        self, part: _ProducedPartition, append: Append | None, refusal: ServiceError | None
    ) -> None:
        pending = part.pending
        result = part.result
        if refusal is not None:
            if part.sequences is not None:
                if refusal.reason == Reason.OUT_OF_ORDER_SEQUENCE:
                    refusal = self._gaps.take(part.name, part.sequences) or refusal
                self._gaps.note(part.name, part.sequences, refusal)
            self._refuse(pending, part.topic_id, result, refusal)
        else:
            assert append is not None
            # A duplicate Kafka batch either has a known offset or is rejected.
            assert append.base_offset is not None
            result.base_offset = append.base_offset
            result.log_start_offset = append.log_start_offset
            if append.log_append_time:
                result.log_append_time_ms = append.append_timestamp_ms
        pending.left -= 1
        if not pending.left:
            self._respond(pending)

    def _refuse(
        self,
        pending: _PendingKafkaProduce,
        topic_id: bytes,
        result: produce.PartitionProduceResponse,
        refusal: ServiceError,
    ) -> None:
        self._counters.errors["produce", refusal.reason] += 1
        by_id = pending.exchange.call.version >= _FIRST_WITH_TOPIC_IDS
        result.error_code = (
            _FINAL.get(refusal.reason)
            or _OF_TRANSACTIONS.get(refusal.reason)
            or partition_code(refusal, by_id=by_id)
        )
        if isinstance(refusal, InvalidTimestamp):
            result.error_code = ErrorCode.INVALID_TIMESTAMP
        result.base_offset = -1
        if refusal.reason != Reason.UNKNOWN_TOPIC:  # That message names an id instead of the topic.
            result.error_message = refusal.message
        if isinstance(refusal, RejectedRecordsError):
            _name_records(result, refusal)
        listener = pending.exchange.call.listener
        if found := self._leaders.elsewhere(topic_id, result.index, result.error_code, listener):
            leader, endpoint = found
            result.current_leader = produce.LeaderIdAndEpoch(*leader)
            if (place := produce.NodeEndpoint(*endpoint)) not in pending.response.node_endpoints:
                pending.response.node_endpoints = (*pending.response.node_endpoints, place)
        # With acks=0, closing the connection is the only way to make a client look up the leader.
        if refusal.reason in _CLOSING or not pending.acks:
            pending.exchange.connection.refuse(f"a batch was rejected: {refusal.message}")
        elif refusal.reason in _FINAL and refusal.reason not in self._logged_reasons:
            self._logged_reasons.add(refusal.reason)
            host = pending.exchange.call.host
            _log.warning("rejected a Kafka producer's batch", reason=refusal.message, host=host)

    def _abort(self, pending: _PendingKafkaProduce, _: ServiceError) -> None:
        """Close the connection, because its later responses would wait for this one forever."""
        self._release(pending)
        pending.exchange.connection.abort()

    def _release(self, pending: _PendingKafkaProduce) -> None:
        if pending.held_bytes:
            self._budget.give_back(pending.held_bytes)
            pending.held_bytes = 0

    def _respond(self, pending: _PendingKafkaProduce) -> None:
        self._release(pending)
        self._counters.durations["produce"].observe(self._time() - pending.received_at_s)
        pending.exchange.answer(pending.response if pending.acks else None)


def _name_records(result: produce.PartitionProduceResponse, error: RejectedRecordsError) -> None:
    """Name the records that have caused a batch to fail (KIP-467)."""
    result.error_message = f"record {error.indexes[0]} of the batch: {error.message}"
    result.record_errors = [
        produce.BatchIndexAndErrorMessage(
            index, error.message if number < _EXPLAINED_RECORDS_MAX else None
        )
        for number, index in enumerate(error.indexes)
    ]


def all_refused(request: produce.ProduceRequest, code: ErrorCode) -> produce.ProduceResponse:
    """Return a response with the same error for every partition."""
    return produce.ProduceResponse(
        [
            produce.TopicProduceResponse(
                topic.topic_id,
                [
                    produce.PartitionProduceResponse(partition.index, code, -1)
                    for partition in topic.partition_data
                ],
                topic.name,
            )
            for topic in request.topic_data
        ]
    )
