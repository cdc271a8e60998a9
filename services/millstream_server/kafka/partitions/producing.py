"""Produce: submits one append per partition to the ``Appender`` that handles all writes.

Kafka reads a connection's next request only after it has responded to the previous one. Here the
next request begins as soon as the appends are queued in order, so a producer's batches share syncs
and pushes to followers. A broker with very many requests in flight falls back to Kafka's behavior.
"""

import asyncio
from collections.abc import Iterator
from functools import partial

import structlog

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.kafka_intake import wrap
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.replicas.appends import Append
from millstream_server.broker.replicas.record_times import InvalidTimestamp
from millstream_server.kafka.partitions.leaders import Leaders, partition_code
from millstream_server.kafka.partitions.sequence_gaps import (
    PartitionName,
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
# These reasons also close the connection. An application's mistake in one record does not.
_CLOSING = (Reason.CORRUPT_BATCH, Reason.REQUEST_TOO_LARGE)
_FIRST_WITH_TOPIC_IDS = 13
_ROOM_RETRY_S = 0.01
# Far longer than a batch waits to be checked on a thread.
_CHECK_MS_MAX = 600_000


class _Pending:
    """A request with partitions that have no result yet."""

    __slots__ = (
        "exchange",
        "left",
        "named",
        "next_may_follow",
        "received_at_s",
        "request",
        "response",
    )

    def __init__(
        self, request: produce.ProduceRequest, exchange: Exchange, received_at_s: float
    ) -> None:
        self.request = request
        self.exchange = exchange
        self.received_at_s = received_at_s
        self.response = produce.ProduceResponse()
        # The pending partitions, plus one while they are still being submitted.
        self.left = 1
        self.named: set[PartitionName] = set()
        # False if a log would accept the producer's next batch with any sequence number. That batch
        # must then wait for the outcome of this one.
        self.next_may_follow = True


class Producing:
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
        pending = _Pending(request, exchange, self._time())
        if request.acks not in _ACKS:
            exchange.answer(all_refused(request, ErrorCode.INVALID_REQUIRED_ACKS))
        elif self._budget.has_room(exchange.request_bytes) and not self._is_coming(request):
            self._submit_all(pending)
        else:
            exchange.go_on_with(self._submit_later(pending))
            # With acks=0, a client may close the connection right after sending.
            if not request.acks:
                exchange.on_abandoned = None

    def _is_coming(self, request: produce.ProduceRequest) -> bool:
        for topic in request.topic_data:
            topic_id = self._leaders.topic_id(topic.name, topic.topic_id)
            for partition in topic.partition_data:
                if self._leaders.is_coming(topic_id, partition.index):
                    return True
        return False

    async def _submit_later(self, pending: _Pending) -> None:
        await self._leaders.wait_for_leadership(partial(self._is_coming, pending.request))
        while not self._budget.has_room(pending.exchange.request_bytes):
            self._counters.throttle_ms += int(1000 * _ROOM_RETRY_S)
            await asyncio.sleep(_ROOM_RETRY_S)
        self._submit_all(pending)

    def _submit_all(self, pending: _Pending) -> None:
        self._budget.take(pending.exchange.request_bytes, 0)
        self._take_turn(pending, self._submissions(pending))

    def _take_turn(self, pending: _Pending, submissions: Iterator[None]) -> None:
        """Submit partitions until this connection's time slice is over, and queue the rest. This
        continues even if the connection closes, so that the budget is released."""
        share = pending.exchange.connection.share
        for number, _ in enumerate(submissions):
            if number and share.budget.time_is_up():
                rest = partial(self._take_turn, pending, submissions)
                share.queue(partial(pending.exchange.run, rest))
                return
        pending.request.topic_data = ()  # The appends have their own copies.
        if pending.next_may_follow and self._budget.may_pipeline:
            pending.exchange.connection.let_next_begin(pending.exchange)
        self._count_down(pending)

    def _submissions(self, pending: _Pending) -> Iterator[None]:
        topics: list[produce.TopicProduceResponse] = []
        pending.response.responses = topics
        for topic in pending.request.topic_data:
            topic_id = self._leaders.topic_id(topic.name, topic.topic_id)
            results: list[produce.PartitionProduceResponse] = []
            topics.append(produce.TopicProduceResponse(topic_id, results, topic.name))
            for partition in topic.partition_data:
                yield
                results.append(produce.PartitionProduceResponse(partition.index))
                name = (topic.name or topic_id, partition.index)
                self._submit(pending, topic_id, name, partition.records, results[-1])

    def _submit(
        self,
        pending: _Pending,
        topic_id: bytes,
        name: PartitionName,
        records: memoryview | None,
        result: produce.PartitionProduceResponse,
    ) -> None:
        pending.left += 1
        sequences = sequences_of(records)
        append = Append(
            topic_id,
            result.index,
            (),
            acks=_ACKS[pending.request.acks],
            timeout_ms=max(0, pending.request.timeout_ms),
            received_at_s=pending.received_at_s,
            done=partial(self._done, pending, name, sequences, result),
            from_kafka=True,
        )
        try:
            if name in pending.named:
                raise ServiceError(Reason.INVALID_REQUEST, "the request names the partition twice")
            pending.named.add(name)
            if sequences is not None and (earlier := self._gaps.take(name, sequences)):
                raise earlier
            log = self._leaders.find(topic_id, result.index).log
            append.encoded = wrap(records or b"")
        except ServiceError as refusal:
            append.done(append, refusal)
            return
        if sequences is not None:
            checked_by_ms = self._leaders.context.clock.monotonic_ms() + _CHECK_MS_MAX
            pending.next_may_follow &= log.knows_producer(sequences.producer_id, checked_by_ms)
        self._appender.submit(append)

    def _done(
        self,
        pending: _Pending,
        name: PartitionName,
        sequences: Sequences | None,
        result: produce.PartitionProduceResponse,
        append: Append,
        refusal: ServiceError | None,
    ) -> None:
        if refusal is not None:
            if sequences is not None:
                if refusal.reason == Reason.OUT_OF_ORDER_SEQUENCE:
                    refusal = self._gaps.take(name, sequences) or refusal
                if refusal.reason not in _FINAL:
                    self._gaps.note(name, sequences, refusal)
            self._refuse(pending, append.topic_id, result, refusal)
        else:
            # A duplicate Kafka batch either has a known offset or is rejected.
            assert append.base_offset is not None
            result.base_offset = append.base_offset
            result.log_start_offset = append.log_start_offset
            if append.log_append_time:
                result.log_append_time_ms = append.append_timestamp_ms
        self._count_down(pending)

    def _refuse(
        self,
        pending: _Pending,
        topic_id: bytes,
        result: produce.PartitionProduceResponse,
        refusal: ServiceError,
    ) -> None:
        self._counters.errors["produce", refusal.reason] += 1
        by_id = pending.exchange.call.version >= _FIRST_WITH_TOPIC_IDS
        result.error_code = _FINAL.get(refusal.reason) or partition_code(refusal, by_id=by_id)
        if isinstance(refusal, InvalidTimestamp):
            result.error_code = ErrorCode.INVALID_TIMESTAMP
        result.base_offset = -1
        if refusal.reason != Reason.UNKNOWN_TOPIC:  # That message names an id instead of the topic.
            result.error_message = refusal.message
        if found := self._leaders.elsewhere(topic_id, result.index, result.error_code):
            leader, endpoint = found
            result.current_leader = produce.LeaderIdAndEpoch(*leader)
            if (place := produce.NodeEndpoint(*endpoint)) not in pending.response.node_endpoints:
                pending.response.node_endpoints = (*pending.response.node_endpoints, place)
        # With acks=0, closing the connection is the only way to make a client look up the leader.
        if refusal.reason in _CLOSING or not pending.request.acks:
            pending.exchange.connection.refuse(f"a batch was rejected: {refusal.message}")
        elif refusal.reason in _FINAL and refusal.reason not in self._logged_reasons:
            self._logged_reasons.add(refusal.reason)
            host = pending.exchange.call.host
            _log.warning("refused a Kafka producer's batch", reason=refusal.message, host=host)

    def _count_down(self, pending: _Pending) -> None:
        pending.left -= 1
        if not pending.left:
            self._budget.give_back(pending.exchange.request_bytes)
            self._counters.durations["produce"].observe(self._time() - pending.received_at_s)
            pending.exchange.answer(pending.response if pending.request.acks else None)


def all_refused(request: produce.ProduceRequest, code: ErrorCode) -> produce.ProduceResponse:
    """Return a response with the same error for every partition."""
    return produce.ProduceResponse(
        [
            produce.TopicProduceResponse(
                topic.topic_id,
                [
                    produce.PartitionProduceResponse(one.index, code, -1)
                    for one in topic.partition_data
                ],
                topic.name,
            )
            for topic in request.topic_data
        ]
    )
