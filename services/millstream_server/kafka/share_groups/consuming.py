"""Serves ShareFetch and ShareAcknowledge through the coordinator of the group.

Clients send these requests to the leaders of the partitions. The locks are at the coordinator, so
any node can serve any partition, and a change of the leader does not affect them.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import count

from millstream.transport.shielding import shield
from millstream.v1 import queue_service_pb2 as pb
from millstream.v1.errors_pb2 import RETRY_ADVICE_NEVER
from millstream_metadata.image import TopicState
from millstream_metadata.topics import topic_config
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.groups.router import GROUP_MOVES
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.topic_lookup import lacks_any
from millstream_server.kafka.protocol.messages import share_acknowledge, share_fetch
from millstream_server.kafka.protocol.route import Call, ClientConnection
from millstream_server.kafka.share_groups.acknowledgements import Acknowledgements, Batch
from millstream_server.kafka.share_groups.batches import acquired_ranges, encode_batches
from millstream_server.kafka.share_groups.cluster_queues import ClusterQueues
from millstream_server.kafka.share_groups.sessions import (
    CLOSING_EPOCH,
    OPENING_EPOCH,
    ShareSession,
    ShareSessions,
)
from millstream_server.queues.state.group import PartitionKey, check_id
from millstream_server.runtime.rpc.access import GROUP, TOPIC

_Request = share_fetch.ShareFetchRequest | share_acknowledge.ShareAcknowledgeRequest
# An error code and its message, for each partition that has failed.
_Failures = dict[PartitionKey, tuple[ErrorCode, str]]

_BATCH_OPTIMIZED, _RECORD_LIMIT = range(2)
# Limits the time for which a response is encoded on the event loop.
_RECORDS_MAX = 5_000
# Clients fetch again at once after an error, so a failed fetch waits for up to this long.
_PAUSE_MS_MAX = 500
# For each session. The locks of older calls expire instead.
_ABANDONED_MAX = 16


class ShareConsumers:
    """The handlers of ShareFetch and ShareAcknowledge."""

    def __init__(
        self,
        plane: MetadataPlane,
        images: FreshImages,
        config: ClusterConfig,
        node_id: int,
        queues: ClusterQueues,
    ) -> None:
        self._plane = plane
        self._images = images
        self._config = config
        self._queues = queues
        self._sessions = ShareSessions()
        self._lock_ids = count((node_id << 32) + 1)
        self._detached: set[asyncio.Task[_Failures]] = set()

    async def fetch(
        self, request: share_fetch.ShareFetchRequest, call: Call
    ) -> share_fetch.ShareFetchResponse:
        """Store the request's acknowledgements, and then lock records for the member."""
        batches = _batches_of(request)
        if lacks_any(self._plane.image, ((key[0], key[1:]) for key in batches)):
            await self._images.catch_up()
        try:
            session = self._fetch_session(request, batches, call)
        except ServiceError as error:
            return share_fetch.ShareFetchResponse(0, error.reason.kafka_code, error.message)
        results = {key: _fetch_result(key) for key in batches}
        for key, failure in (await self._acknowledge(session, request, batches, call)).items():
            results[key].acknowledge_error_code, results[key].acknowledge_error_message = failure
        if request.max_records > 0 and (session.partitions or session.rejected):
            await self._fill(results, session, request, call)
        return share_fetch.ShareFetchResponse(
            acquisition_lock_timeout_ms=session.lock_duration_ms,
            responses=[share_fetch.ShareFetchableTopicResponse(*one) for one in _by_topic(results)],
        )

    async def acknowledge(
        self, request: share_acknowledge.ShareAcknowledgeRequest, call: Call
    ) -> share_acknowledge.ShareAcknowledgeResponse:
        """Store the request's acknowledgements."""
        try:
            session = self._sessions.resume(*_member_of(request), request.share_session_epoch)
        except ServiceError as error:
            code = error.reason.kafka_code
            return share_acknowledge.ShareAcknowledgeResponse(0, code, error.message)
        batches = _batches_of(request)
        failures = await self._acknowledge(session, request, batches, call)
        no_leader = share_acknowledge.LeaderIdAndEpoch(-1, -1)
        results = {
            key: share_acknowledge.PartitionData(key[1], current_leader=no_leader)
            for key in batches
        }
        for key, failure in failures.items():
            results[key].error_code, results[key].error_message = failure
        return share_acknowledge.ShareAcknowledgeResponse(
            acquisition_lock_timeout_ms=session.lock_duration_ms,
            responses=[
                share_acknowledge.ShareAcknowledgeTopicResponse(*one) for one in _by_topic(results)
            ],
        )

    # Sessions

    def _fetch_session(
        self,
        request: share_fetch.ShareFetchRequest,
        batches: Mapping[PartitionKey, Sequence[Batch]],
        call: Call,
    ) -> ShareSession:
        _check_fetch(request, has_acknowledgements=any(batches.values()))
        if request.share_session_epoch == OPENING_EPOCH:
            assert call.connection is not None
            session = self._sessions.open(
                *_member_of(request), call.connection, call.caller.address
            )
            call.connection.on_closed = self._connection_closed
        else:
            session = self._sessions.resume(*_member_of(request), request.share_session_epoch)
        if not session.is_closed:
            forgotten = (
                (topic.topic_id, number)
                for topic in request.forgotten_topics_data
                for number in topic.partitions
            )
            self._sessions.change_partitions(
                session, batches, forgotten, lambda keys: self._readable(keys, call)[0]
            )
        return session

    def _connection_closed(self, connection: ClientConnection) -> None:
        for session in self._sessions.close_all(connection):
            acknowledgements = Acknowledgements(session)
            acknowledgements.release_rest(worker_lost=True)
            self._store_anyway(session, acknowledgements)

    # Partitions

    def _readable(
        self, keys: Iterable[PartitionKey], call: Call
    ) -> tuple[dict[PartitionKey, TopicState], _Failures]:
        """Return the topic of each partition that the caller may read, and the other partitions'
        errors. The port cannot check the ACLs, because a request omits its session's partitions."""
        topics, access = self._plane.image.topics, call.caller.access
        found: dict[PartitionKey, TopicState] = {}
        failures: _Failures = {}
        for key in keys:
            if (topic := topics.get(key[0])) is None:
                failures[key] = ErrorCode.UNKNOWN_TOPIC_ID, "no topic has this id"
            elif not access.permits(TOPIC, topic.name):
                failures[key] = ErrorCode.TOPIC_AUTHORIZATION_FAILED, "READ on the topic is needed"
            elif topic.internal:
                failures[key] = ErrorCode.INVALID_TOPIC_EXCEPTION, "the topic is internal"
            elif not 0 <= key[1] < len(topic.partitions):
                failures[key] = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "there is no such partition"
            else:
                found[key] = topic
        return found, failures

    # Acknowledging

    async def _acknowledge(
        self,
        session: ShareSession,
        request: _Request,
        batches: Mapping[PartitionKey, Sequence[Batch]],
        call: Call,
    ) -> _Failures:
        topics, failures = self._readable((key for key in batches if batches[key]), call)
        acknowledgements = Acknowledgements(session, allows_renewals=request.is_renew_ack)
        for key, topic in topics.items():
            try:
                acknowledgements.add(key, topic.name, batches[key])
            except ServiceError as error:
                failures[key] = error.reason.kafka_code, error.message
        if request.share_session_epoch != CLOSING_EPOCH:
            return failures | await self._store(session, acknowledgements)
        acknowledgements.release_rest(worker_lost=False)
        # Some clients close the connection without waiting for the response.
        return failures | await shield(self._store_anyway(session, acknowledgements))

    def _store_anyway(
        self, session: ShareSession, acknowledgements: Acknowledgements
    ) -> asyncio.Task[_Failures]:
        """Store in a task that outlives the connection. If that fails, the locks expire."""
        task = asyncio.ensure_future(self._store(session, acknowledgements))
        self._detached.add(task)
        task.add_done_callback(self._detached.discard)
        return task

    async def _store(self, session: ShareSession, acknowledgements: Acknowledgements) -> _Failures:
        request = acknowledgements.request
        if not (request.acknowledgements or request.abandoned_lock_ids):
            return {}
        try:
            response = await self._queues.acknowledge(request, session.address)
        except ServiceError as error:
            code = _code(error, if_retriable=ErrorCode.REQUEST_TIMED_OUT)
            return dict.fromkeys(acknowledgements.partitions, (code, error.message))
        session.lock_duration_ms = response.lock_duration_ms
        session.abandoned = [
            lock_id for lock_id in session.abandoned if lock_id not in request.abandoned_lock_ids
        ]
        self._sessions.note_acknowledged(session, request.acknowledgements)
        return {
            key: (error.reason.kafka_code, error.message)
            for key, error in acknowledgements.failures(response)
        }

    # Fetching

    async def _fill(
        self,
        results: dict[PartitionKey, share_fetch.PartitionData],
        session: ShareSession,
        request: share_fetch.ShareFetchRequest,
        call: Call,
    ) -> None:
        """Add records and errors for the session's partitions to a response."""
        topics, failures = self._readable((*session.partitions, *session.rejected), call)
        failures |= self._readable(results, call)[1]
        received = None
        try:
            received = await self._receive(session, topics, request, call) if topics else None
        except ServiceError as error:
            # This is one of the few codes after which all clients fetch again without an exception.
            code = _code(error, if_retriable=ErrorCode.NOT_LEADER_OR_FOLLOWER)
            failures |= dict.fromkeys(topics, (code, error.message))
        for key, failure in failures.items():
            result = results.setdefault(key, _fetch_result(key))
            result.error_code, result.error_message = failure
        if received is None:
            await asyncio.sleep(min(request.max_wait_ms, _PAUSE_MS_MAX) / 1000)
            return
        topic_ids = {topic.name: topic.topic_id for topic in topics.values()}
        by_partition: dict[PartitionKey, list[pb.Delivery]] = {}
        for delivery in received.deliveries:
            key = topic_ids[delivery.topic], delivery.partition
            by_partition.setdefault(key, []).append(delivery)
        for key, deliveries in by_partition.items():
            settings = topic_config.settings(topics[key].configs, self._config.topic_configs)
            result = results.setdefault(key, _fetch_result(key))
            result.records = encode_batches(deliveries, log_append_time=settings.log_append_time)
            result.acquired_records = acquired_ranges(deliveries)

    async def _receive(
        self,
        session: ShareSession,
        topics: Mapping[PartitionKey, TopicState],
        request: share_fetch.ShareFetchRequest,
        call: Call,
    ) -> pb.ReceiveResponse:
        assert call.connection is not None
        named = [(topic.name, number) for (_, number), topic in topics.items()]
        bytes_max = min(request.max_bytes, call.caller.account.response_bytes_max)
        receive = pb.ReceiveRequest(
            group_id=session.group_id,
            member_id=session.member_id,
            partitions=[pb.QueuePartitionId(topic=name, partition=n) for name, n in named],
            max_records=min(request.max_records, _RECORDS_MAX),
            max_bytes=1 if call.connection.short_of_memory else max(1, bytes_max),
            wait_ms=max(1, request.max_wait_ms),
            lock_id=next(self._lock_ids),
            completes_batch=request.share_acquire_mode == _BATCH_OPTIMIZED,
        )
        try:
            response = await self._queues.receive(receive, session.address)
        except BaseException as error:
            # A node that does not serve the group has locked nothing.
            if not (isinstance(error, ServiceError) and error.reason in GROUP_MOVES):
                self._abandon(session, receive.lock_id)
            raise
        session.lock_duration_ms = response.lock_duration_ms
        # Meanwhile, another connection may have closed the session, or an ACL may have changed.
        access = call.caller.access
        if response.deliveries and (
            session.is_closed
            or not access.permits(GROUP, session.group_id)
            or not all(access.permits(TOPIC, one.topic) for one in response.deliveries)
        ):
            self._abandon(session, receive.lock_id)
            return pb.ReceiveResponse()
        self._sessions.note_delivered(session, receive.lock_id, response.deliveries)
        return response

    def _abandon(self, session: ShareSession, lock_id: int) -> None:
        """Give back any records that a call has locked, because the member never receives them. If
        this fails, the session's next request reports the call again."""
        session.abandoned.append(lock_id)
        del session.abandoned[:-_ABANDONED_MAX]
        self._store_anyway(session, Acknowledgements(session))


def _member_of(request: _Request) -> tuple[str, str]:
    """Return the ids of the group and the member. Raises ServiceError."""
    group_id, member_id = request.group_id or "", request.member_id or ""
    check_id("group_id", group_id)
    check_id("member_id", member_id)
    return group_id, member_id


def _check_fetch(request: share_fetch.ShareFetchRequest, *, has_acknowledgements: bool) -> None:
    limits = request.max_records, request.max_bytes, request.min_bytes, request.max_wait_ms
    if has_acknowledgements and request.share_session_epoch == OPENING_EPOCH:
        why = "the first request of a share session cannot acknowledge records"
    elif request.is_renew_ack and any(limits):
        why = "a request with IsRenewAck cannot fetch: its limits and its wait must be zero"
    elif request.share_acquire_mode not in (_BATCH_OPTIMIZED, _RECORD_LIMIT):
        why = f"the acquire mode {request.share_acquire_mode} is unknown"
    else:
        return
    raise ServiceError(Reason.INVALID_REQUEST, why)


def _batches_of(request: _Request) -> dict[PartitionKey, list[Batch]]:
    """Return all partitions of a request with their acknowledgements."""
    batches: dict[PartitionKey, list[Batch]] = {}
    for topic in request.topics:
        for partition in topic.partitions:
            key = topic.topic_id, partition.partition_index
            batches.setdefault(key, []).extend(partition.acknowledgement_batches)
    return batches


def _fetch_result(key: PartitionKey) -> share_fetch.PartitionData:
    no_leader = share_fetch.LeaderIdAndEpoch(-1, -1)
    return share_fetch.PartitionData(key[1], current_leader=no_leader)


def _by_topic[T](results: Mapping[PartitionKey, T]) -> Iterator[tuple[bytes, list[T]]]:
    topics: dict[bytes, list[T]] = {}
    for (topic_id, _), result in results.items():
        topics.setdefault(topic_id, []).append(result)
    return iter(topics.items())


def _code(error: ServiceError, *, if_retriable: ErrorCode) -> ErrorCode:
    return error.reason.kafka_code if error.reason.retry == RETRY_ADVICE_NEVER else if_retriable
