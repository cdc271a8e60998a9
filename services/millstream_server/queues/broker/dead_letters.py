"""Copies the records that a queue has given up to its dead-letter topic.

The coordinator keeps a record until a response reports its copy, so a failure can duplicate a dead
letter, but cannot lose it.

A mask on the dead-letter topic may reject a binary record. Keeping the record would block the
queue, and copying it would leak its secret. Its dead letter is therefore *withheld*: it lacks the
binary parts, and a retry reads the original, which the queue keeps like an unfinished job.
"""

from collections.abc import Sequence

import structlog

from millstream.record import queue_headers
from millstream.record.dead_letters import FailedRecord
from millstream.shared.limits import RECORD_BYTES_MAX
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_metadata.image import TopicState
from millstream_metadata.topics.topic_config import settings
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.rejected_records import rejected_indexes
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_server.broker.forwarding.routing import Routing
from millstream_server.broker.produce.publish_handler import PublishHandler
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.queues.broker.reads import QueueReads
from millstream_server.queues.broker.withheld_letters import withheld
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.log_topics import selects
from millstream_server.runtime.transport.client_tasks import results_of
from millstream_server.storage.model.erased_offsets import ErasedOffsets, erased_in

_log = structlog.get_logger()
_READ_BYTES = 1024 * 1024
# The space that a batch needs besides its only record.
_BATCH_OVERHEAD_BYTES = 512

# A record of the queue's topic, and its copy.
_Letter = tuple[broker_pb.SubscribedRecord, broker_pb.PublishRecord]


class DeadLetterWriter:
    """Runs on the leader of the records' partition."""

    def __init__(
        self, context: BrokerContext, reads: QueueReads, routing: Routing, publisher: PublishHandler
    ) -> None:
        self._context = context
        self._reads = reads
        self._routing = routing
        self._publisher = publisher

    async def write(
        self, request: pb.WriteDeadLettersRequest, caller: Caller
    ) -> pb.WriteDeadLettersResponse:
        """Copy some of the records. Raises ServiceError if none of them can be copied."""
        target = await self._find_target(request.dead_letter_topic)
        bytes_max = settings(target.configs, self._context.config.topic_defaults).max_message_bytes
        left = {letter.offset: letter for letter in request.letters}
        failures: list[ServiceError] = []
        response = pb.WriteDeadLettersResponse()
        while not (response.written_offsets or response.missing_offsets):
            if failures and not left:
                raise failures[0]
            found = await self._reads.look_up(
                pb.LookUpRecordsRequest(
                    topic_id=request.topic_id,
                    partition=request.partition,
                    offsets=left,
                    max_bytes=_READ_BYTES,
                )
            )
            response.start_offset = found.start_offset
            response.missing_offsets.extend(found.missing_offsets)
            # An erasure may have been confirmed during the read.
            erased = await self._reads.erased(request.topic_id, request.partition)
            by_partition: dict[int, list[_Letter]] = {}
            for record in found.records:
                letter = left.pop(record.offset)
                if _is_erased(record, erased):
                    response.missing_offsets.append(record.offset)
                    continue
                try:
                    copy = self._copy(record, letter, request, bytes_max)
                except ServiceError as error:
                    failures.append(error)
                    continue
                partition = self._publisher.partition_for(target, record.key)
                by_partition.setdefault(partition, []).append((record, copy))
            # Separate requests, so that a failing partition does not duplicate the other copies.
            outcomes = await results_of(
                [self._publish(request, *entry, caller) for entry in by_partition.items()]
            )
            for letters, outcome in zip(by_partition.values(), outcomes, strict=True):
                if isinstance(outcome, ServiceError):
                    failures.append(outcome)
                else:
                    response.written_offsets.extend(record.offset for record, _ in letters)
                    response.withheld_offsets.extend(outcome)
        return response

    async def _find_target(self, name: str) -> TopicState:
        await self._routing.catch_up([(name, [0])])
        target = self._routing.image.topic(name)
        if target is None:
            raise ServiceError(
                Reason.UNKNOWN_TOPIC, f"the dead-letter topic {name!r} does not exist: create it"
            )
        return target

    def _copy(
        self,
        record: broker_pb.SubscribedRecord,
        letter: pb.DeadLetter,
        request: pb.WriteDeadLettersRequest,
        bytes_max: int,
    ) -> broker_pb.PublishRecord:
        """Return the dead letter for a record. Raises ServiceError if it is too large."""
        source = self._routing.image.topics.get(request.topic_id)
        if source is None:
            raise ServiceError(Reason.UNKNOWN_TOPIC, "the queue's topic was deleted")
        target = request.dead_letter_topic
        copy = broker_pb.PublishRecord(
            headers=[old for old in record.headers if old.name not in queue_headers.QUEUE_HEADERS],
        )
        if record.HasField("key"):
            copy.key = record.key
        if record.HasField("value"):
            copy.value = record.value
        original_count = len(copy.headers)
        failed = FailedRecord(
            request.group_id,
            source.name,
            request.partition,
            record.offset,
            letter.error,
            letter.delivery_count,
        )
        for name, value in failed.added_headers():
            copy.headers.add(name=name, value=value)
        if copy.ByteSize() > RECORD_BYTES_MAX - _BATCH_OVERHEAD_BYTES:
            # No setting would make space for the new headers, and the record matters more.
            del copy.headers[original_count:]
            if self._may_be_dropped_in(target):
                raise ServiceError(
                    Reason.RECORD_TOO_LARGE,
                    f"the record at offset {record.offset} has no space for the headers of a dead "
                    f"letter, so a policy could drop it: exclude the topic {target!r} from drops "
                    "and samples",
                )
        size = len(copy.key) + len(copy.value)
        size += sum(len(header.name.encode()) + len(header.value) for header in copy.headers)
        if size > bytes_max:
            raise ServiceError(
                Reason.RECORD_TOO_LARGE,
                f"the dead letter for offset {record.offset} has {size} bytes: raise "
                f"max.message.bytes of the topic {target!r}",
            )
        return copy

    def _may_be_dropped_in(self, topic_name: str) -> bool:
        """True if a drop or a sample names a topic."""
        return any(
            not record.policy.HasField("mask")
            and selects(tuple(record.policy.topics), topic_name, self._context.config.log_topics)
            for record in self._routing.image.catalog.policies.values()
        )

    async def _publish(
        self,
        request: pb.WriteDeadLettersRequest,
        partition: int,
        letters: Sequence[_Letter],
        caller: Caller,
    ) -> list[int] | ServiceError:
        """Append copies to a partition of the dead-letter topic. Return the offsets of the records
        whose content was withheld, or the error."""
        erasure_count = len(self._context.cluster.image.backups.erasures)
        topic = request.dead_letter_topic
        try:
            withheld_offsets = await self._publish_or_withhold(request, partition, letters, caller)
            if len(self._context.cluster.image.backups.erasures) > erasure_count:
                await self._warn_of_erased(request, letters, erasure_count)
        except ServiceError as error:
            return ServiceError(error.reason, f"{topic}-{partition}: {error.message}")
        return withheld_offsets

    async def _publish_or_withhold(
        self,
        request: pb.WriteDeadLettersRequest,
        partition: int,
        letters: Sequence[_Letter],
        caller: Caller,
    ) -> list[int]:
        topic = request.dead_letter_topic
        copies = [copy for _, copy in letters]
        try:
            await self._publisher.publish_copies(topic, partition, copies, caller)
            return []
        except ServiceError as error:
            if not (rejected := rejected_indexes(error)):
                raise
        for index in rejected:
            record, copy = letters[index]
            copies[index] = withheld(copy, record.timestamp_ms)
        await self._publisher.publish_copies(topic, partition, copies, caller)
        _log.warning(
            "a mask has rejected binary dead letters, so they are stored without their content",
            topic=topic,
            group=request.group_id,
            record_count=len(rejected),
        )
        return [letters[index][0].offset for index in rejected]

    async def _warn_of_erased(
        self, request: pb.WriteDeadLettersRequest, letters: Sequence[_Letter], after: int
    ) -> None:
        """Report the records whose erasure was confirmed while their copies were appended."""
        erasures = await self._context.erasures.read(after)
        erased = [erased_in(erasures, request.topic_id, request.partition)]
        if count := sum(_is_erased(record, erased) for record, _ in letters):
            _log.warning(
                "records were erased while a queue copied them to its dead-letter topic",
                topic=request.dead_letter_topic,
                group=request.group_id,
                record_count=count,
                action="repeat the erasure for this topic",
            )


def _is_erased(record: broker_pb.SubscribedRecord, erased: Sequence[ErasedOffsets]) -> bool:
    offset = record.offset
    return any(offsets.within(offset, offset + 1, record.leader_epoch) for offsets in erased)
