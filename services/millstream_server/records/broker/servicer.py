"""The handlers and rows of `RecordService`."""

from collections.abc import Iterator
from typing import Any

from millstream.record.dead_letters import declared_sources, default_dead_letter_topic
from millstream.v1 import record_service_pb2 as pb
from millstream.v1.broker_service_pb2 import PublishRecord, PublishRequest, SubscribedRecord
from millstream_metadata.image import TopicState
from millstream_metadata.topics.topic_config import check_record_size, settings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.admin.offsets import Offsets
from millstream_server.broker.fetch.subscribe_handler import SubscribeHandler
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import Routing
from millstream_server.broker.produce.publish_handler import PublishHandler
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.logs.parsers.topic_parsers import parsers_for
from millstream_server.policies.topics import is_compacted, policies_of
from millstream_server.records import copies, progress
from millstream_server.records.broker.decoding import add_decoded_record
from millstream_server.records.broker.readers import collect_readers, visible_readers
from millstream_server.records.broker.related_records import RelatedRecords
from millstream_server.records.broker.stored_records import Content, StoredRecords, bounds_of
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    GROUP,
    TOPIC,
    Operation,
    Resource,
    topics,
)
from millstream_server.runtime.rpc.account import BYTES_IN, BYTES_OUT, REQUESTS, SEARCH_TIME
from millstream_server.runtime.rpc.audit import Audit, Names, clipped
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.search.service import Searches
from millstream_server.search.workers import Workers

_NAMED_TOPICS_MAX = 10_000
_ANY_READER = Resource(GROUP, None, Operation.DESCRIBE)


class RecordServicer:
    """Reads and writes with the caller's permissions. Every handler raises ServiceError."""

    def __init__(
        self,
        context: BrokerContext,
        routing: Routing,
        peers: Peers,
        *,
        offsets: Offsets,
        subscriptions: SubscribeHandler,
        publisher: PublishHandler,
        searches: Searches,
        workers: Workers,
    ) -> None:
        self._context = context
        self._routing = routing
        self._peers = peers
        self._offsets = offsets
        self._subscriptions = subscriptions
        self._publisher = publisher
        self._searches = searches
        self._workers = workers

    async def list_readers(
        self, request: pb.ListReadersRequest, caller: Caller
    ) -> pb.ListReadersResponse:
        """Return the groups and queues that read some topics."""
        if len(request.topics) > _NAMED_TOPICS_MAX:
            raise ServiceError(
                Reason.INVALID_REQUEST, f"topics: at most {_NAMED_TOPICS_MAX} are accepted"
            )
        await self._routing.catch_up((name, ()) for name in request.topics)
        names = [self._routing.topic(name).name for name in request.topics]
        found = await collect_readers(self._peers, self._routing.image, names)
        return pb.ListReadersResponse(readers=visible_readers(found, caller.access))

    async def describe(
        self, request: pb.DescribeRecordRequest, caller: Caller
    ) -> pb.DescribeRecordResponse:
        """Return the record at an offset, with its neighbors and its readers."""
        place = _place_of(request)
        stored = await self._open(place, caller)
        status, explanation, record = await stored.at(place.offset)
        response = pb.DescribeRecordResponse(
            status=status,
            explanation=explanation,
            record=record,
            previous_offset=await stored.before(place.offset),
            next_offset=await stored.after(place.offset),
        )
        if record is not None:
            log_topics = self._context.config.log_topics
            response.is_event = parsers_for(
                self._routing.image, place.topic, log_topics
            ).reads_events
            await add_decoded_record(response, self._workers)
            related = RelatedRecords(self._searches, caller)
            response.trace_id = await related.trace_id(place.topic, record)
            response.readers.CopyFrom(await self._progress(place, record, related, caller))
            response.warnings.extend(related.warnings)
            if (origin := copies.origin_of(record)) is not None:
                response.origin.CopyFrom(origin)
            caller.account.charge(BYTES_OUT, record.ByteSize() + response.decoded_value.ByteSize())
        return response

    async def _progress(
        self,
        place: pb.RecordPlace,
        record: SubscribedRecord,
        related: RelatedRecords,
        caller: Caller,
    ) -> pb.TopicReaders:
        image = self._routing.image
        found = await collect_readers(self._peers, image, [place.topic], place)
        readers = visible_readers(found, caller.access)
        declaring = (
            one.name
            for one in image.topics.values()
            if place.topic in declared_sources(one.configs)
        )
        readable = [
            name
            for name in {
                *found.dead_letter_topics,
                *declaring,
                default_dead_letter_topic(place.topic),
            }
            if readers.visible and image.topic(name) and caller.access.permits(TOPIC, name)
        ]
        since_ms = min(record.timestamp_ms, self._context.clock.wall_ms())
        dead_letters = await related.dead_letters(place, since_ms, readable)
        for reader in readers.visible:
            progress.complete(reader, record.headers, dead_letters.get(reader.group_id))
        return readers

    async def resend(
        self, request: pb.ResendRecordRequest, caller: Caller
    ) -> pb.ResendRecordResponse:
        """Describe the copy of a record, and append it unless the request only validates."""
        place = _place_of(request)
        content = await (await self._open(place, caller)).at(place.offset)
        record = _record_in(content, place)
        origin = copies.origin_of(record)
        name = copies.target_of(request, origin)
        caller.add_to_audit({"to_topic": clipped(name)})
        await caller.access.check(topics([name], Operation.WRITE))
        target = await self._writable_topic(name)
        if origin is not None:
            record = await self._whole(record, origin, caller)
        copy = copies.copy_of(record, origin, name, request)
        self._check_size(copy, target)
        original = place if origin is None else origin.place
        ordered = copies.ordered_partition(original, copies.key_of(record), name, copy)
        hashed = self._publisher.partition_for(target, copies.key_of(copy))
        partition = hashed
        if request.HasField("to_partition"):
            partition = self._routing.partition(target, request.to_partition).number
        # A dead letter's topic may have been recreated with fewer partitions.
        elif ordered is not None and ordered < len(target.partitions):
            partition = ordered
        found = await collect_readers(self._peers, self._routing.image, [name])
        receiving = [one for one in found.readers if not progress.is_excluded(one, copy.headers)]
        response = pb.ResendRecordResponse(
            topic=name,
            partition=partition,
            copy=copy,
            readers=visible_readers(found._replace(readers=receiving), caller.access),
            warnings=filter(None, [copies.TRANSACTION_WARNINGS.get(content.status)]),
        )
        response.warnings.extend(self._warnings(response, target, origin, hashed))
        caller.account.charge(BYTES_OUT, copy.ByteSize())
        if not request.validate_only:
            caller.account.charge(BYTES_IN, copy.ByteSize())
            publish = PublishRequest(topic=name, partition=partition, records=[copy])
            (published,) = (await self._publisher.publish(publish, caller)).records
            response.offset = published.offset
            caller.add_to_audit({"copy": f"{name}-{partition} at {published.offset}"})
        return response

    def _warnings(
        self,
        response: pb.ResendRecordResponse,
        target: TopicState,
        origin: pb.DeadLetterOrigin | None,
        hashed_partition: int,
    ) -> Iterator[str]:
        if response.copy.key and response.partition != hashed_partition:
            yield (
                f"The topic's hash sends this key to partition {hashed_partition}, so "
                "choose that partition if the key's newer records are there."
            )
        if response.copy.HasField("key") and is_compacted(target):
            yield "The topic is compacted, so the copy replaces any newer value of its key."
        if policies_of(self._routing.image, target, self._context.config.log_topics):
            yield "The topic has policies, which may mask or drop the copy."
        queue_ids = {one.group_id for one in response.readers.visible if one.is_queue}
        if origin is not None and origin.group_id in queue_ids:
            yield (
                "If the dead letter is waiting, it remains so, and a retry of the queue's dead "
                "letters sends it once more."
            )

    async def _whole(
        self, letter: SubscribedRecord, origin: pb.DeadLetterOrigin, caller: Caller
    ) -> SubscribedRecord:
        """Return a dead letter, or its original if a mask has withheld its content."""
        timestamp_ms = copies.withheld_timestamp_ms(letter)
        if timestamp_ms is None:
            return letter
        place = origin.place
        await caller.access.check(topics([place.topic]))
        original = (await (await self._open(place, caller)).at(place.offset)).record
        if original is None or original.timestamp_ms != timestamp_ms:
            raise ServiceError(
                Reason.OFFSET_OUT_OF_RANGE,
                "a mask has withheld the content of this dead letter, and its original "
                f"{_text_of(place)} no longer exists",
            )
        return original

    async def _open(self, place: pb.RecordPlace, caller: Caller) -> StoredRecords:
        await self._routing.catch_up([(place.topic, [place.partition])])
        topic = self._routing.topic(place.topic)
        self._routing.partition(topic, place.partition)
        bounds = await bounds_of(self._offsets, topic, place.partition, caller)
        return StoredRecords(self._subscriptions, topic, place.partition, bounds, caller)

    async def _writable_topic(self, name: str) -> TopicState:
        """Unlike `Publish`, this creates no topic, because its name was probably mistyped."""
        await self._routing.catch_up([(name, ())])
        topic = self._routing.topic(name)
        if topic.internal:
            raise ServiceError(
                Reason.INTERNAL_TOPIC, f"clients may not write to the internal topic {name}"
            )
        return topic

    def _check_size(self, copy: PublishRecord, target: TopicState) -> None:
        """The leader checks this too, but a preview does not reach it."""
        size = len(copy.key) + len(copy.value)
        size += sum(len(header.name.encode()) + len(header.value) for header in copy.headers)
        defaults = self._context.config.topic_defaults
        check_record_size(size, settings(target.configs, defaults).max_message_bytes)


def _place_of(request: pb.DescribeRecordRequest | pb.ResendRecordRequest) -> pb.RecordPlace:
    return pb.RecordPlace(topic=request.topic, partition=request.partition, offset=request.offset)


def _text_of(place: pb.RecordPlace) -> str:
    return f"{place.topic}:{place.partition}@{place.offset}"


def _record_in(content: Content, place: pb.RecordPlace) -> SubscribedRecord:
    if content.record is None:
        raise ServiceError(
            Reason.OFFSET_OUT_OF_RANGE,
            f"there is no record at {_text_of(place)}. {content.explanation.rstrip('.')}",
        )
    return content.record


def _resent_resources(request: pb.ResendRecordRequest) -> list[Resource]:
    """Without ``to_topic``, the handler checks the topic that the record determines."""
    target = Resource(TOPIC, request.to_topic or None, Operation.WRITE)
    return [*topics([request.topic]), target, _ANY_READER]


def _resent_details(request: pb.ResendRecordRequest, _names: Names) -> dict[str, Any]:
    edits = {
        "key": request.HasField("key"),
        "value": request.HasField("value"),
        "headers": request.removed_headers or request.set_headers,
    }
    return {
        "partition": request.partition,
        "offset": request.offset,
        "edited": [part for part, is_edited in edits.items() if is_edited],
    }


RECORD_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["RecordService"],
    MethodRow(
        "DescribeRecord",
        RecordServicer.describe,
        Operation.READ,
        lambda request: [*topics([request.topic]), ANY_TOPIC, _ANY_READER],
        quotas=(REQUESTS, BYTES_OUT, SEARCH_TIME),
    ),
    MethodRow(
        "ListReaders",
        RecordServicer.list_readers,
        Operation.DESCRIBE,
        lambda request: [*(topics(request.topics) or [ANY_TOPIC]), _ANY_READER],
    ),
    MethodRow(
        "ResendRecord",
        RecordServicer.resend,
        Operation.READ,
        _resent_resources,
        Audit(TOPIC, _resent_details, logs_dry_runs=False),
        quotas=(REQUESTS, BYTES_IN, BYTES_OUT),
    ),
)
