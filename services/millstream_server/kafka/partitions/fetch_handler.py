"""Fetch: waits until there are records or the request expires, then returns the records.

There are no fetch sessions. Session id 0 in the response makes clients list all their partitions in
every request (KIP-227).
"""

from functools import partial

from msgspec import Struct, field

from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.broker.fetch.nearest import nearest_replica
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.reader import Reader
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.isolation import READ_COMMITTED, Isolation, kafka_isolation
from millstream_server.kafka.partitions.alarm import Alarm
from millstream_server.kafka.partitions.early_answers import EarlyAnswers
from millstream_server.kafka.partitions.fetch_order import FetchOrder
from millstream_server.kafka.partitions.fetch_reader import FetchReader, WantedPartition
from millstream_server.kafka.partitions.leaders import Leaders, partition_code
from millstream_server.kafka.port.exchange import Exchange
from millstream_server.kafka.protocol.messages import fetch
from millstream_server.runtime.rpc.access import TOPIC

_FIRST_WITH_TOPIC_IDS = 13
# Clients request 50 MiB, and a response stays in memory until the client has read it.
_RESPONSE_BYTES_MAX = 8 * 1024 * 1024


class FetchHandler:
    """The Fetch requests of one connection. At most one of them is in progress."""

    def __init__(self, leaders: Leaders) -> None:
        self._leaders = leaders
        context = leaders.context
        alarm = Alarm(context.loop_time, context.call_later)
        self._new_fetch = partial(
            _Fetch, leaders, context, leaders.reader, FetchOrder(), EarlyAnswers(), alarm
        )

    def begin(self, request: fetch.FetchRequest, exchange: Exchange) -> None:
        """Begin to serve a Fetch request. This is the handler of a ``DirectRoute``."""
        if request.session_epoch > 0:
            exchange.answer(fetch.FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND))
        elif self._is_coming(request):
            exchange.continue_with(self._begin_later(request, exchange))
        else:
            self._new_fetch(request, exchange, fetch.FetchResponse()).begin()

    async def _begin_later(self, request: fetch.FetchRequest, exchange: Exchange) -> None:
        await self._leaders.wait_for_leadership(partial(self._is_coming, request))
        self._new_fetch(request, exchange, fetch.FetchResponse()).begin()

    def _is_coming(self, request: fetch.FetchRequest) -> bool:
        for topic in request.topics:
            topic_id = self._leaders.topic_id(topic.topic, topic.topic_id)
            for asked in topic.partitions:
                if self._leaders.is_coming(topic_id, asked.partition, asked.current_leader_epoch):
                    return True
        return False


class _Fetch(Struct, eq=False):
    """One request. While it waits, it listens to its replicas as a ``ClientListener``."""

    _leaders: Leaders
    _context: BrokerContext
    _reader: Reader
    _order: FetchOrder[Replica]
    _early: EarlyAnswers
    _alarm: Alarm
    _request: fetch.FetchRequest
    _exchange: Exchange
    _response: fetch.FetchResponse
    _wanted: dict[Replica, WantedPartition] = field(default_factory=dict)
    _isolation: Isolation = READ_COMMITTED
    # When the request expires; None unless it is waiting.
    _deadline_s: float | None = None

    def begin(self) -> None:
        request = self._request
        topics: list[fetch.FetchableTopicResponse] = []
        self._response.responses = topics
        may_wait = request.max_wait_ms > 0
        for topic in request.topics:
            topic_id = self._leaders.topic_id(topic.topic, topic.topic_id)
            results: list[fetch.PartitionData] = []
            topics.append(fetch.FetchableTopicResponse(topic_id, results, topic.topic))
            for asked in topic.partitions:
                results.append(fetch.PartitionData(asked.partition, records=()))
                may_wait &= self._add(topic_id, asked, results[-1])
        if not may_wait or not self._wanted or self._has_enough():
            self._read()
            return
        for replica in self._wanted:
            replica.readers[self] = None
        wait_ms = min(request.max_wait_ms, self._context.config.fetch_wait_ms_max)
        self._deadline_s = self._context.loop_time() + wait_ms / 1000
        self._alarm.set(self._deadline_s, self._expire)
        self._exchange.on_abandoned = self._stop_waiting
        self._exchange.on_next_waiting = self._respond_early

    def _add(
        self, topic_id: bytes, asked: fetch.FetchPartition, result: fetch.PartitionData
    ) -> bool:
        """Add a requested partition. Return False if its result must be sent without waiting."""
        offset = asked.fetch_offset
        has_rack = bool(self._request.rack_id)
        try:
            self._isolation = kafka_isolation(self._request.isolation_level)
            replica = self._leaders.find(
                topic_id, asked.partition, asked.current_leader_epoch, or_follower=has_rack
            )
            if offset < replica.log.start_offset:  # the leader may still have it
                replica.check_readable()
            replica.check_offset(offset)
        except ServiceError as error:
            self._set_error(topic_id, result, error)
            return False
        if has_rack and (nearest := self._nearest(replica, offset)) is not None:
            result.preferred_read_replica = nearest
            self._set_offsets(replica, result)
            return False
        self._wanted[replica] = WantedPartition(replica, offset, asked.partition_max_bytes, result)
        return True

    def _nearest(self, replica: Replica, offset: int) -> int | None:
        if not replica.state.leading:
            return None
        image = self._context.cluster.image
        known = image.partition(replica.state.topic_id, replica.state.number)
        node_id = nearest_replica(image, known, self._context.node_id, self._request.rack_id)
        # A follower can delete records before its leader does. It would send the client back.
        if node_id is None or replica.state.followers.has_deleted(node_id, offset):
            return None
        node = image.node(node_id)
        return node_id if node and node.listener(self._exchange.call.listener).kafka_port else None

    def _has_enough(self) -> bool:
        missing = self._request.min_bytes
        for replica, partition in self._wanted.items():
            if partition.offset < self._reader.end_offset(replica, self._isolation):
                if self._reader.archived is not None and not partition.prepare(self._reader):
                    continue
                if missing <= 1:
                    return True
                missing -= max(
                    1, self._reader.readable_bytes(replica, self._isolation, partition.offset)
                )
                if missing <= 0:
                    break
        return missing <= 0

    # Waiting

    def moved(self) -> None:
        """Stop waiting if there are now enough records."""
        if self._has_enough():
            self._wake()

    def lost(self, error: ServiceError) -> None:
        """Fail the partitions that can no longer be read, and stop waiting."""
        if self._deadline_s is not None:
            for replica in [
                partition for partition in self._wanted if self not in partition.readers
            ]:
                self._fail(replica, error)
            self._wake()

    def _respond_early(self) -> None:
        self._exchange.on_next_waiting = None
        if self._deadline_s is None:
            return
        now_s = self._context.loop_time()
        delay_s = self._early.take(now_s, self._deadline_s)
        if delay_s == 0:
            self._wake()
        elif delay_s is not None:
            self._alarm.set(now_s + delay_s, self._expire)

    def _wake(self) -> None:
        if self._stop_waiting():  # Defer the read, because a replica is in the middle of an update.
            self._exchange.go_on_soon(self._read)

    def _expire(self) -> None:
        self._stop_waiting()
        try:
            self._context.check_session()
        except ServiceError as error:  # A new leader may have records that this broker lacks.
            for replica, partition in tuple(self._wanted.items()):
                if partition.offset >= self._reader.end_offset(replica, self._isolation):
                    self._fail(replica, error)
        self._exchange.go_on_soon(self._read)

    def _stop_waiting(self) -> bool:
        if self._deadline_s is None:
            return False
        self._deadline_s = self._alarm.callback = None
        for replica in self._wanted:
            replica.readers.pop(self, None)
        return True

    # Responding

    def _read(self) -> None:
        access = self._exchange.call.caller.access
        if access.restricted:  # the permission may have been revoked while the request waited
            for replica in tuple(self._wanted):
                if (error := access.denial(TOPIC, replica.state.topic_id)) is not None:
                    self._fail(replica, error)
        most = 1 if self._exchange.connection.short_of_memory else _RESPONSE_BYTES_MAX
        most = min(most, self._exchange.call.caller.account.response_bytes_max)
        most = min(most, self._request.max_bytes)
        wanted = self._order.arranged(self._wanted)
        reading = FetchReader(self._reader, self._isolation, wanted, most)
        if reading.at_once():
            self._respond(reading)
        else:
            self._exchange.continue_with(self._read_rest(reading))

    async def _read_rest(self, reading: FetchReader) -> None:
        await reading.on_threads()
        self._respond(reading)

    def _respond(self, reading: FetchReader) -> None:
        self._order.note_response(reading.served, reading.left_out())
        for partition, error in reading.failed:
            self._fail(partition.replica, error)
        for replica, partition in self._wanted.items():
            self._set_offsets(replica, partition.result)
        self._exchange.answer(self._response)

    def _set_offsets(self, replica: Replica, result: fetch.PartitionData) -> None:
        result.high_watermark = replica.state.high_watermark
        result.last_stable_offset = replica.last_stable_offset
        result.log_start_offset = replica.log.start_offset

    def _fail(self, replica: Replica, error: ServiceError) -> None:
        self._set_error(replica.state.topic_id, self._wanted.pop(replica).result, error)

    def _set_error(self, topic_id: bytes, result: fetch.PartitionData, error: ServiceError) -> None:
        self._context.counters.errors["fetch", error.reason] += 1
        by_id = self._exchange.call.version >= _FIRST_WITH_TOPIC_IDS
        result.error_code = partition_code(error, by_id=by_id)
        result.high_watermark = -1
        number = result.partition_index
        listener = self._exchange.call.listener
        if found := self._leaders.elsewhere(topic_id, number, result.error_code, listener):
            leader, endpoint = found
            result.current_leader = fetch.LeaderIdAndEpoch(*leader)
            if (node := fetch.NodeEndpoint(*endpoint)) not in self._response.node_endpoints:
                self._response.node_endpoints = (*self._response.node_endpoints, node)
