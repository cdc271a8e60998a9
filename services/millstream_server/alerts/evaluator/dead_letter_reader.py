"""Counts the new dead letters of every group and queue.

A consumer group writes its dead letters like any producer, so only their headers show where they
come from. The reader therefore follows the ends of the dead-letter topics, and reads what is new.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Collection
from contextlib import suppress

import grpc

from millstream.record import queue_headers
from millstream.record.dead_letters import declared_sources
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.queue_service_pb2 import ListQueuesResponse
from millstream_metadata.image import Image
from millstream_protocol.errors import ServiceError
from millstream_server.alerts.decisions.observed.consumers import ConsumerKey
from millstream_server.alerts.evaluator.context import AlertContext
from millstream_server.runtime.rpc.forwarding import forward

#: Of more new dead letters in a partition, one reading counts only the newest.
LETTERS_MAX = 1000
_CONCURRENT_READS_MAX = 8
_QUERIES_MAX = 1000
_TIMEOUT_S = 5.0
# A queue may write its first dead letters before a listing shows its dead-letter topic.
_LISTING_DELAY_MS = 10_000
_NAME_BYTES_MAX = 255
# The problems name no topic, because the owners of all rules see them.
_UNREADABLE = "some dead-letter topics cannot be read; see `millstream health`"

_Partition = tuple[bytes, int]
# By group and original topic, and then by dead-letter topic.
_Origins = defaultdict[tuple[str, str], Counter[str]]


class DeadLetterReader:
    """Returns each dead letter once. Its positions are only in memory."""

    def __init__(self, context: AlertContext) -> None:
        self._context = context
        self._next_offsets: dict[_Partition, int] = {}
        self._previous: tuple[Image, set[_Partition]] | None = None
        self._reads = asyncio.Semaphore(_CONCURRENT_READS_MAX)

    async def read(
        self, queues: ListQueuesResponse, since_ms: int
    ) -> tuple[dict[ConsumerKey, Counter[str]], list[str]]:
        """Return the numbers of new dead letters by dead-letter topic, and the reasons why some may
        be missing. In a partition without a position, those with a timestamp from ``since_ms`` on
        are new."""
        image = self._context.cluster.image
        partitions = _dead_letter_partitions(image, queues)
        if not queues.problems:
            self._next_offsets = {
                key: offset for key, offset in self._next_offsets.items() if key in partitions
            }
        added = self._note_added(image, partitions)
        ends = await self._look_up(partitions, pb.Position(latest=True))
        unplaced = ends.keys() - self._next_offsets.keys()
        starts = await self._look_up(unplaced - added, pb.Position(timestamp_ms=since_ms))
        earlier = pb.Position(timestamp_ms=since_ms - _LISTING_DELAY_MS)
        starts |= await self._look_up(unplaced & added, earlier)
        for key, answer in starts.items():
            self._next_offsets[key] = (answer if answer.HasField("offset") else ends[key]).offset
        origins: _Origins = defaultdict(Counter)
        placed = ends.keys() & self._next_offsets.keys()
        behind = [key for key in placed if self._next_offsets[key] != ends[key].offset]
        await asyncio.gather(
            *(self._count(image, key, ends[key].offset, origins) for key in behind)
        )
        is_complete = len(placed) == len(partitions) and self._next_offsets.keys() >= placed
        problems = [*queues.problems, *(() if is_complete else [_UNREADABLE])]
        return _by_consumer(origins, queues), problems

    def _note_added(self, image: Image, partitions: set[_Partition]) -> set[_Partition]:
        """Return the partitions that the previous reading did not have. All records of one that
        has just been created are new, whatever the clock of their producer says."""
        previous_image, previous = self._previous or (image, partitions)
        self._previous = image, partitions
        for topic_id, number in partitions - previous:
            before = previous_image.topics.get(topic_id)
            if before is None or number >= len(before.partitions):
                self._next_offsets[topic_id, number] = 0
        return partitions - previous

    async def _look_up(
        self, partitions: Collection[_Partition], position: pb.Position
    ) -> dict[_Partition, pb.OffsetAnswer]:
        """Return the answers of the partitions that are available."""
        queries = [
            pb.OffsetQuery(topic_id=topic_id, partition=number, position=position)
            for topic_id, number in partitions
        ]
        answers: list[pb.OffsetAnswer] = []
        with suppress(ServiceError):
            for first in range(0, len(queries), _QUERIES_MAX):
                request = pb.ListOffsetsRequest(queries=queries[first : first + _QUERIES_MAX])
                method = self._context.own_broker().ListOffsets
                answers += (await forward(method, request, None, _TIMEOUT_S)).answers
        return {(one.topic_id, one.partition): one for one in answers if not one.error}

    async def _count(
        self, image: Image, key: _Partition, end_offset: int, origins: _Origins
    ) -> None:
        """Count the new letters of a partition by their group and original topic. After a failure,
        the partition has no position, because its records may have been deleted."""
        topic_id, number = key
        start_offset = max(self._next_offsets[key], end_offset - LETTERS_MAX)
        request = pb.SubscribeRequest(
            topic=image.topics[topic_id].name,
            topic_id=topic_id,
            partitions=[number],
            start=pb.Position(offset=start_offset),
            stop=pb.Position(offset=end_offset),
        )
        found: Counter[tuple[str, str]] = Counter()
        if start_offset < end_offset:  # Otherwise, the log was truncated.
            try:
                async with self._reads:
                    call = self._context.own_broker().Subscribe(request, timeout=_TIMEOUT_S)
                    async for response in call:
                        found.update(filter(None, map(_origin, response.records)))
            except grpc.RpcError, ServiceError:
                del self._next_offsets[key]
                return
        for origin, count in found.items():
            origins[origin][request.topic] += count
        self._next_offsets[key] = end_offset


def _dead_letter_partitions(image: Image, queues: ListQueuesResponse) -> set[_Partition]:
    chosen = {name for queue in queues.queues for name in queue.dead_letter_topics.values()}
    return {
        (topic.topic_id, partition.number)
        for topic in image.topics.values()
        if topic.name in chosen
        or topic.name.endswith(queue_headers.DEAD_LETTER_SUFFIX)
        or declared_sources(topic.configs)
        for partition in topic.partitions
    }


def _origin(record: pb.SubscribedRecord) -> tuple[str, str] | None:
    """Return the group and the original topic of a dead letter, or None for another record."""
    headers = {header.name: header.value for header in record.headers}
    group_id = headers.get(queue_headers.GROUP, b"")
    topic = headers.get(queue_headers.TOPIC, b"")
    if not all(0 < len(name) <= _NAME_BYTES_MAX for name in (group_id, topic)):
        return None
    return group_id.decode(errors="replace"), topic.decode(errors="replace")


def _by_consumer(origins: _Origins, queues: ListQueuesResponse) -> dict[ConsumerKey, Counter[str]]:
    of_queues = {
        (queue.group_id, topic) for queue in queues.queues for topic in queue.dead_letter_topics
    }
    return {
        ConsumerKey("queue" if origin in of_queues else "group", *origin): counts
        for origin, counts in origins.items()
    }
