"""Serves `Publish`, which takes plain records and builds the batches on the broker.

Records for a partition that another broker leads are forwarded to that broker, at most once.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from random import Random
from typing import cast

from millstream.record.batch import SEQUENCE_MODULUS
from millstream.record.columns import RecordHeaders
from millstream.record.key_hashes import TOPIC_PARTITIONERS
from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.image import TopicState
from millstream_metadata.topics.key_hash import partitioner_of
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.rejected_records import RejectedRecordsError, rejected_indexes
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import READY_POLL_S, Routing, not_ready
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.batch_building import (
    Lines,
    batches_of_lines,
    batches_of_records,
)
from millstream_server.broker.produce.batch_forwarding import forward_batches
from millstream_server.broker.produce.validation import TIMESTAMP_MS_MAX, check_conditions
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.broker.state.appends import Append
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.forwarding import forward
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.runtime.transport.client_tasks import results_of

_ACKS = frozenset(pb.Acks.values())
_DURABILITY_MAX = max(pb.Durability.values())


def key_of(record: pb.PublishRecord) -> bytes | None:
    """Return the key of a record as bytes, or None if it is null."""
    kind = record.WhichOneof("key_form")
    if kind is None:
        return None
    return record.key if kind == "key" else record.key_text.encode()


class PublishHandler:
    """Serves `Publish`."""

    def __init__(
        self,
        config: BrokerConfig,
        appender: Appender,
        routing: Routing,
        peers: Peers,
        clock: Clock,
        random: Random,
    ) -> None:
        self._config = config
        self._appender = appender
        self._routing = routing
        self._peers = peers
        self._clock = clock
        self._random = random
        self._loop = asyncio.get_running_loop()

    async def publish(self, request: pb.PublishRequest, caller: Caller) -> pb.PublishResponse:
        """Append the records. Raises ServiceError with the reason of the first record
        that failed."""
        size = request.ByteSize()
        self._check(request, size)
        self._appender.check_open()
        topic = self._routing.image.topic(request.topic)
        if topic is None or topic.internal or request.partition >= len(topic.partitions):
            if not request.forwarded:
                await self._routing.catch_up([(request.topic, [request.partition])])
            topic = await self._find_or_create(request.topic, caller)
        groups = self._partition(request, topic)
        self._appender.budget.take(size, self._config.throttle_retry_ms)
        try:
            if len(groups) == 1:
                [(number, indexes)] = groups.items()
                return await self._publish_some(topic, number, indexes, request, caller)
            responses = await results_of(
                [
                    self._publish_some(topic, number, indexes, request, caller)
                    for number, indexes in groups.items()
                ]
            )
        finally:
            self._appender.budget.give_back(size)
        return _merge(len(request.records), groups.values(), responses)

    async def publish_lines(self, name: str, partition: int, lines: Lines, caller: Caller) -> int:
        """Like ``publish``, for lines that are within the topic's size limit. This broker builds
        the batches, even if another broker is the leader. Returns the number of lines that policies
        have dropped."""
        self._appender.check_open()
        times = _completed(lines.timestamps_ms, self._clock.wall_ms())
        if min(times) < 0 or max(times) > TIMESTAMP_MS_MAX:
            raise _timestamp_out_of_range()
        topic = await self.writable_topic(name, caller)
        return await self._publish_batches(topic, partition, batches_of_lines(lines, times), caller)

    async def publish_copies(
        self, name: str, partition: int, records: Sequence[pb.PublishRecord], caller: Caller
    ) -> None:
        """Like ``publish``, for copies of stored records that are within the topic's size limit.
        This broker builds the batches, so a checksum protects them on their way to the leader."""
        self._appender.check_open()
        topic = await self.writable_topic(name, caller)
        times = [self._clock.wall_ms()] * len(records)
        batches = batches_of_records(*_columns(records), times, pb.PublishRequest())
        await self._publish_batches(topic, partition, batches, caller)

    async def _publish_batches(
        self, topic: TopicState, partition: int, batches: list[bytes], caller: Caller
    ) -> int:
        size = sum(map(len, batches))
        self._check_size(size)
        self._appender.budget.take(size, self._config.throttle_retry_ms)
        try:
            send = partial(self._send_batches, partition, batches, caller)
            return await self._once_leader_is_ready(topic, send)
        finally:
            self._appender.budget.give_back(size)

    async def writable_topic(self, name: str, caller: Caller) -> TopicState:
        """Return the topic that a `Publish` would write to. Raises ServiceError, with UNKNOWN_TOPIC
        only if the controller has confirmed that the topic does not exist."""
        topic = self._routing.image.topic(name)
        if topic is None:
            await self._routing.refresh()
        elif not topic.internal:
            return topic
        return await self._find_or_create(name, caller)

    def partition_for(self, topic: TopicState, key: bytes | None) -> int:
        """Return the partition for a key, or a random one if the topic's hash leaves it free."""
        count = len(topic.partitions)
        partition_of = TOPIC_PARTITIONERS[partitioner_of(topic.configs)]
        number = None if key is None else partition_of(key, count)
        return self._random.randrange(count) if number is None else number

    async def _find_or_create(self, name: str, caller: Caller) -> TopicState:
        topic = self._routing.image.topic(name)
        if topic is None:
            topic = await self._routing.create(name, caller)
        if topic.internal:
            raise ServiceError(
                Reason.INTERNAL_TOPIC, f"clients may not write to the internal topic {topic.name}"
            )
        return topic

    def _check_size(self, size: int) -> None:
        if size > self._config.request_bytes_max:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"the request has {size} bytes, at most {self._config.request_bytes_max} are "
                "accepted",
            )

    def _check(self, request: pb.PublishRequest, size: int) -> None:
        self._check_size(size)
        if len(request.records) > self._config.publish_records_max:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"records: the request has {len(request.records)}, at most "
                f"{self._config.publish_records_max} are accepted",
            )
        check_conditions(request)
        if not request.records:
            raise ServiceError(Reason.INVALID_REQUEST, "records: at least one record is required")
        if request.acks not in _ACKS:
            raise ServiceError(Reason.INVALID_REQUEST, f"acks: unknown value {request.acks}")
        if request.base_sequence >= SEQUENCE_MODULUS:
            raise ServiceError(Reason.INVALID_REQUEST, "base_sequence: out of range")
        if not request.producer_id and (request.producer_epoch or request.base_sequence):
            raise ServiceError(
                Reason.INVALID_REQUEST,
                "producer_id: required if producer_epoch or base_sequence is set",
            )
        if request.producer_id and not request.HasField("partition"):
            raise ServiceError(
                Reason.INVALID_REQUEST, "partition: required for an idempotent producer"
            )
        if request.producer_id and request.skip_rejected_records:
            raise ServiceError(
                Reason.INVALID_REQUEST, "skip_rejected_records: not for an idempotent producer"
            )
        for record in request.records[:]:  # A list is much faster to iterate over.
            if not 0 <= record.timestamp_ms <= TIMESTAMP_MS_MAX:
                raise _timestamp_out_of_range()

    def _partition(self, request: pb.PublishRequest, topic: TopicState) -> dict[int, list[int]]:
        """Group the indexes of the records by partition, keeping their order."""
        if request.HasField("partition"):
            self._routing.partition(topic, request.partition)
            return {request.partition: list(range(len(request.records)))}
        keyless = self.partition_for(topic, None)
        count = len(topic.partitions)
        partition_of = TOPIC_PARTITIONERS[partitioner_of(topic.configs)]
        groups: dict[int, list[int]] = {}
        for index, record in enumerate(request.records[:]):
            key = key_of(record)
            number = None if key is None else partition_of(key, count)
            groups.setdefault(keyless if number is None else number, []).append(index)
        return groups

    async def _publish_some(
        self,
        topic: TopicState,
        number: int,
        indexes: list[int],
        request: pb.PublishRequest,
        caller: Caller,
    ) -> pb.PublishResponse:
        """Publish the request's records for one partition, and return an entry for each of them."""
        sent = request.records
        rejections: dict[int, str] = {}
        left = indexes
        response = pb.PublishResponse(durability=_DURABILITY_MAX)
        while left:
            records = sent[:] if len(left) == len(sent) else [sent[index] for index in left]
            try:
                response = await self._publish_to(topic, number, records, request, caller)
                break
            except ServiceError as error:
                if not (rejected := [left[place] for place in rejected_indexes(error)]):
                    raise
                if not request.skip_rejected_records:
                    raise RejectedRecordsError(error.message, rejected) from None
                rejections |= dict.fromkeys(rejected, error.message)
                left = [index for index in left if index not in rejections]
        if not rejections:
            return response
        stored = iter(response.records)
        entries = [
            pb.PublishedRecord(partition=number, rejection=rejections[index])
            if index in rejections
            else next(stored)
            for index in indexes
        ]
        return pb.PublishResponse(records=entries, durability=response.durability)

    async def _publish_to(
        self,
        topic: TopicState,
        number: int,
        records: Sequence[pb.PublishRecord],
        request: pb.PublishRequest,
        caller: Caller,
    ) -> pb.PublishResponse:
        """Publish to one partition."""

        async def send(current: TopicState) -> pb.PublishResponse:
            leader = self._routing.remote_leader(current, number, request.forwarded)
            if leader is None:
                return await self._append(current, number, records, request)
            return await self._forward(leader, current, number, records, request, caller)

        return await self._once_leader_is_ready(topic, send, may_wait=not request.forwarded)

    async def _once_leader_is_ready[Result](
        self,
        topic: TopicState,
        send: Callable[[TopicState], Awaitable[Result]],
        *,
        may_wait: bool = True,
    ) -> Result:
        """Call ``send`` with the topic. If the leader is still being elected or is opening its
        log, retry for a limited time with the topic's newest state."""
        end_ms = self._clock.monotonic_ms() + self._config.leader_wait_ms
        while True:
            try:
                return await send(topic)
            except ServiceError as error:
                late = self._clock.monotonic_ms() > end_ms
                if not may_wait or late or not not_ready(error):
                    raise
            await asyncio.sleep(READY_POLL_S)
            topic = self._routing.image.topics.get(topic.topic_id, topic)

    def _send_batches(
        self, number: int, batches: list[bytes], caller: Caller, topic: TopicState
    ) -> Awaitable[int]:
        leader = self._routing.remote_leader(topic, number, forwarded=False)
        if leader is None:
            are_checked = caller.has_checked_lines
            _, done = self._submit(
                topic, number, batches, pb.ACKS_ALL, are_valid=True, are_checked=are_checked
            )
            return done
        channel = self._peers.channel(self._routing.image, leader)
        timeout_s = self._config.forward_timeout_ms / 1000
        call = forward_batches(channel, topic.topic_id, number, batches, caller, timeout_s)
        return unless_fenced(call, leader, lambda: self._routing.image)

    async def _forward(
        self,
        leader: int,
        topic: TopicState,
        number: int,
        records: Sequence[pb.PublishRecord],
        request: pb.PublishRequest,
        caller: Caller,
    ) -> pb.PublishResponse:
        forwarded = pb.PublishRequest(
            topic=topic.name,
            partition=number,
            records=records,
            acks=request.acks,
            timeout_ms=request.timeout_ms,
            producer_id=request.producer_id,
            producer_epoch=request.producer_epoch,
            base_sequence=request.base_sequence,
            forwarded=True,
        )
        stub = self._peers.stub(self._routing.image, leader)
        call = forward(stub.Publish, forwarded, caller, self._config.forward_timeout_ms / 1000)
        return await unless_fenced(call, leader, lambda: self._routing.image)

    async def _append(
        self,
        topic: TopicState,
        number: int,
        records: Sequence[pb.PublishRecord],
        request: pb.PublishRequest,
    ) -> pb.PublishResponse:
        now_ms = self._clock.wall_ms()
        times = [
            record.timestamp_ms if record.HasField("timestamp_ms") else now_ms for record in records
        ]
        batches = batches_of_records(*_columns(records), times, request)
        # A unary call needs a response, so acks=0 is treated as acks=1.
        acks = pb.ACKS_LEADER if request.acks == pb.ACKS_NONE else request.acks
        append, done = self._submit(topic, number, batches, acks, timeout_ms=request.timeout_ms)
        await done
        response = pb.PublishResponse(durability=append.durability)
        add = response.records.add
        base_offset = append.base_offset
        for index, time in enumerate(times):
            add(
                partition=number,
                offset=None if base_offset is None else base_offset + index,
                timestamp_ms=append.append_timestamp_ms if append.log_append_time else time,
            )
        return response

    def _submit(
        self,
        topic: TopicState,
        number: int,
        batches: list[bytes],
        acks: pb.Acks.ValueType,
        *,
        timeout_ms: int = 0,
        are_valid: bool = False,
        are_checked: bool = False,
    ) -> tuple[Append, asyncio.Future[int]]:
        """Submit an append. The future's result is the number of dropped records."""
        # The future does not hold the append, since that would create a reference cycle per call.
        future: asyncio.Future[int] = self._loop.create_future()
        append = Append(
            topic.topic_id,
            number,
            batches,
            acks=acks,
            timeout_ms=timeout_ms,
            received_at_s=self._loop.time(),
            done=partial(_settle, future),
            has_checked_lines=are_checked,
            has_valid_batches=are_valid,
        )
        self._appender.submit(append)
        return append, future


def _settle(future: asyncio.Future[int], append: Append, error: ServiceError | None) -> None:
    if future.done():  # the caller was cancelled
        return
    if error is not None:
        future.set_exception(error)
    else:
        future.set_result(append.dropped_count)


def _timestamp_out_of_range() -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, "records.timestamp_ms: out of range")


def _columns(
    records: Sequence[pb.PublishRecord],
) -> tuple[list[bytes | None], list[bytes | None], list[RecordHeaders]]:
    """Return the values, keys and headers of records."""
    keys = []
    values = []
    headers: list[RecordHeaders] = []
    for record in records:
        keys.append(key_of(record))
        kind = record.WhichOneof("value_form")
        values.append(
            record.value if kind == "value" else record.value_text.encode() if kind else None
        )
        if own := record.headers:
            headers.append(
                [
                    (header.name, header.value or (b"" if header.HasField("value") else None))
                    for header in own[:]
                ]
            )
        else:
            headers.append(())
    return values, keys, headers


def _completed(timestamps_ms: list[int | None], now_ms: int) -> list[int]:
    """Return the timestamps, with the current time for those that are None."""
    if None not in timestamps_ms:
        return cast("list[int]", timestamps_ms)
    return list(map({None: now_ms}.get, timestamps_ms, timestamps_ms))  # type: ignore[arg-type]


def _merge(
    count: int,
    groups: Collection[list[int]],
    responses: Sequence[pb.PublishResponse],
) -> pb.PublishResponse:
    """Merge the partitions' responses in the order of the records, with the lowest durability."""
    placed: list[pb.PublishedRecord | None] = [None] * count
    durability: int = _DURABILITY_MAX
    for indexes, response in zip(groups, responses, strict=True):
        durability = min(durability, response.durability)
        for index, record in zip(indexes, response.records, strict=True):
            placed[index] = record
    return pb.PublishResponse(
        records=[record for record in placed if record is not None],
        durability=pb.Durability.ValueType(durability),
    )
