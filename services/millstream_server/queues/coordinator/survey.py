"""Asks the leaders for the facts about logs that the description of a queue needs."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any

from msgspec import Struct

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_metadata.image import TopicState
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_protocol.v1.queue_record_pb2 import DeadLetterBacklogValue
from millstream_server.queues.coordinator.feed import PartitionFeed, initial_position
from millstream_server.queues.coordinator.logs import QueueLogs
from millstream_server.queues.state.group import PartitionKey, ShareGroup
from millstream_server.runtime.system.interfaces import Clock

_APPEND_TIMES_MAX = 20_000

#: Returns the feed of a partition, unless the queue has none or is no longer served here.
FeedOf = Callable[[PartitionKey], PartitionFeed | None]


class LogFacts(Struct):
    """The facts about one queue's logs. A log is missing if its leader did not respond in time."""

    #: The oldest unfinished record of each partition.
    oldest: dict[PartitionKey, pb.LocatePositionResponse] = {}
    #: The delay of the record that is due last.
    last_delays_ms: dict[PartitionKey, int] = {}
    #: For each dead-letter topic, its backlog before the look-up, and its partitions' offsets.
    dead_letter_logs: dict[str, tuple[DeadLetterBacklogValue, list[range]]] = {}


class LogSurvey:
    """Looks up the facts about the logs of queues."""

    def __init__(self, logs: QueueLogs, clock: Clock) -> None:
        self._logs = logs
        self._clock = clock
        # Otherwise every sample would read a stuck record again, perhaps from the archive.
        self._append_times_ms: dict[tuple[PartitionKey, int], int] = {}

    async def of(
        self,
        group: ShareGroup,
        topics: Sequence[TopicState],
        dead_letter_topics: Sequence[TopicState],
        feed_of: FeedOf,
        wait_s: float,
    ) -> LogFacts:
        """Return the facts that arrive within ``wait_s``."""
        facts = LogFacts()
        steps = [
            self._read_partition(group, key, feed_of, facts) for one in topics for key in _keys(one)
        ]
        steps += (self._read_dead_letters(group, topic, facts) for topic in dead_letter_topics)
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                await asyncio.gather(*map(_unless_unavailable, steps))
        return facts

    async def _read_partition(
        self, group: ShareGroup, key: PartitionKey, feed_of: FeedOf, facts: LogFacts
    ) -> None:
        if key not in group.partitions and (feed := feed_of(key)) is not None:
            await feed.ensure_position()
        state = group.partitions.get(key)
        if state is None:
            initial = initial_position(group, key, self._clock.wall_ms())
            facts.oldest[key] = await self._locate(group, key, initial)
            return
        # Each fact is stored as it arrives, because the survey may time out at any later step.
        start_offset = state.start_offset()
        facts.oldest[key] = await self._locate(group, key, broker_pb.Position(offset=start_offset))
        if (feed := feed_of(key)) is not None:
            await feed.skip_to_job(facts.oldest[key].end_offset)
        if state.start_offset() != start_offset:
            moved = broker_pb.Position(offset=state.start_offset())
            facts.oldest[key] = await self._locate(group, key, moved)
        if (last := state.delayed.last_due()) is not None:
            due_ms, offset, _ = last
            found = await self._locate(group, key, broker_pb.Position(offset=offset))
            if found.HasField("append_timestamp_ms"):
                now = self._clock.timeline().as_known()
                waited_ms = now.age_ms(found.append_timestamp_ms)
                facts.last_delays_ms[key] = max(0, waited_ms + due_ms - now.continuous_ms)
        if feed is not None:
            await feed.look_ahead(facts.oldest[key].end_offset)

    async def _locate(
        self, group: ShareGroup, key: PartitionKey, position: broker_pb.Position
    ) -> pb.LocatePositionResponse:
        """Find a record with its append time."""
        is_exact = position.HasField("offset")
        known_ms = self._append_times_ms.get((key, position.offset)) if is_exact else None
        request = pb.LocatePositionRequest(
            topic_id=key[0],
            partition=key[1],
            position=position,
            isolation_level=group.settings.isolation_level,
            with_append_time=known_ms is None,
        )
        found = await self._logs.locate(request)
        if known_ms is not None and found.offset == position.offset < found.end_offset:
            found.append_timestamp_ms = known_ms
        elif known_ms is not None:  # The record has left the log.
            self._append_times_ms.pop((key, position.offset), None)
            return await self._locate(group, key, position)
        elif found.HasField("append_timestamp_ms"):
            if len(self._append_times_ms) >= _APPEND_TIMES_MAX:
                self._append_times_ms.clear()
            self._append_times_ms[key, found.offset] = found.append_timestamp_ms
        return found

    async def _read_dead_letters(
        self, group: ShareGroup, topic: TopicState, facts: LogFacts
    ) -> None:
        before = group.backlogs.of(topic.name, topic.topic_id)
        if not before.waiting and not before.next_offsets:
            return
        logs = []
        for topic_id, number in _keys(topic):
            request = pb.LocatePositionRequest(
                topic_id=topic_id, partition=number, position=broker_pb.Position(latest=True)
            )
            found = await self._logs.locate(request)
            logs.append(range(found.start_offset, found.end_offset))
        facts.dead_letter_logs[topic.name] = before, logs


def _keys(topic: TopicState) -> list[PartitionKey]:
    return [(topic.topic_id, partition.number) for partition in topic.partitions]


async def _unless_unavailable(step: Coroutine[Any, Any, None]) -> None:
    with suppress(ServiceError):
        await step
