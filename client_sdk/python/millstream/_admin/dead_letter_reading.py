"""Reads the dead letters of a queue that were not sent again yet."""

from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from time import monotonic
from typing import Any

from millstream._admin.dead_letter_selection import Portion, Selection
from millstream._admin.offsets import list_offsets
from millstream._admin.operation import Operation
from millstream._admin.queue_types import DeadLetter, QueueInfo
from millstream._admin.queues import describe_queue
from millstream._admin.types import OffsetSpec
from millstream._client.config import ClientConfig, common_settings
from millstream._client.offsets import TopicPartition
from millstream._consumer.async_consumer import AsyncConsumer
from millstream._errors import DeadLetterError, IncompleteReadError, InvalidRequestError
from millstream._fetch.records import ConsumerRecord
from millstream.shared.untraced import untraced
from millstream.shared.wording import incomplete_read

_POLL_MS = 250
_PORTION_RECORDS_MAX = 500
_COMMITTED = "read_committed"


class DeadLetterReader:
    """Reads with a consumer that connects as an admin client does."""

    def __init__(
        self,
        operation: Callable[[], Operation],
        config: ClientConfig,
        overrides: Mapping[str, Any] | None,
    ) -> None:
        #: Begins an operation of the admin client. Each has its own time limit.
        self.operation = operation
        self.overrides = overrides or {}
        self.settings = common_settings(config)
        self.timeout_ms = config.default_api_timeout_ms

    async def letters(
        self, group_id: str, source_topic: str | None, limit: int | None
    ) -> list[DeadLetter]:
        """Return the waiting dead letters. Raises MillstreamError."""
        queue = await describe_queue(self.operation(), group_id)
        async with aclosing(self.portions(queue, source_topic, limit)) as portions:
            return [letter async for portion in portions for letter in portion.letters]

    async def portions(
        self, queue: QueueInfo, source_topic: str | None, limit: int | None
    ) -> AsyncGenerator[Portion]:
        """Yield the dead letters that exist now, one partition after the other, and none that are
        written later. Raises MillstreamError."""
        if limit is not None and (type(limit) is not int or limit < 1):
            raise InvalidRequestError(f"limit must be a positive number or None, not {limit!r}")
        # A topic that the user may not see has a count, but no partitions.
        backlogs = {one.topic: one for one in queue.dead_letter_backlogs if one.next_offsets}
        if queue.dead_letters_waiting and not any(one.waiting for one in backlogs.values()):
            raise DeadLetterError(
                f"cannot read the dead letters of {queue.group_id}: this needs READ on their topic"
            )
        left = limit
        unread, hidden = await self._unread_offsets(queue)
        async with self._consumer() as consumer:
            for place, offsets in unread.items():
                selection = Selection(queue.group_id, backlogs[place.topic], place, source_topic)
                while offsets:
                    records, next_offset = await _read(consumer, place, offsets, self.timeout_ms)
                    offsets = range(next_offset, offsets.stop)
                    for portion in selection.portions(records, next_offset):
                        if left is not None:
                            if len(portion.letters) >= left:
                                yield portion.first(left)
                                return
                            left -= len(portion.letters)
                        yield portion
        if hidden:
            raise IncompleteReadError(incomplete_read("the list of dead letters", hidden))

    async def original_of(self, letter: DeadLetter) -> ConsumerRecord:
        """Read the record that a withheld letter stands for. Raises MillstreamError."""
        place = TopicPartition(letter.source_topic, letter.source_partition or 0)
        offset = letter.source_offset or 0
        readable, _ = await self._offsets_from({place: 0}, to_the_end=False)
        if offset in readable[place]:
            async with self._consumer() as consumer:
                found, _ = await _read(consumer, place, range(offset, offset + 1), self.timeout_ms)
            if found and found[0].timestamp_ms == letter.original_timestamp_ms:
                return found[0]
        raise DeadLetterError(
            "a mask has withheld its content, and its original "
            f"{place.topic}:{place.partition}@{offset} no longer exists"
        )

    def _consumer(self) -> AsyncConsumer:
        own = {"auto_offset_reset": "earliest", "isolation_level": _COMMITTED}
        config = {**self.settings, **own, **self.overrides}
        return untraced(AsyncConsumer.from_config(config, enable_auto_commit=False))

    async def _unread_offsets(
        self, queue: QueueInfo
    ) -> tuple[dict[TopicPartition, range], list[str]]:
        retried = {
            TopicPartition(backlog.topic, number): offset
            for backlog in queue.dead_letter_backlogs
            for number, offset in enumerate(backlog.next_offsets)
        }
        return await self._offsets_from(retried, to_the_end=True)

    async def _offsets_from(
        self, firsts: Mapping[TopicPartition, int], *, to_the_end: bool
    ) -> tuple[dict[TopicPartition, range], list[str]]:
        """Return the readable offsets of some partitions, from these offsets on, and the messages
        about open transactions that hide finished records."""
        latest = dict.fromkeys(firsts, OffsetSpec.latest())
        ends = await list_offsets(
            self.operation(), latest, _COMMITTED, wait_for_transactions=to_the_end
        )
        earliest = dict.fromkeys(firsts, OffsetSpec.earliest())
        starts = await list_offsets(self.operation(), earliest, _COMMITTED)
        readable = {
            place: range(max(offset, starts[place].offset or 0), ends[place].offset or 0)
            for place, offset in firsts.items()
        }
        return readable, [end.incomplete for end in ends.values() if end.incomplete]


async def _read(
    consumer: AsyncConsumer, place: TopicPartition, offsets: range, timeout_ms: int
) -> tuple[list[ConsumerRecord], int]:
    """Return the first records of a range, and the offset that follows them. Within a partition,
    each call must continue the previous one. Raises DeadLetterError."""
    if place not in consumer.assignment():
        consumer.assign([place])
        consumer.seek(place, offsets.start)
    deadline_s = monotonic() + timeout_ms / 1000
    while True:
        found = await consumer.getmany(timeout_ms=_POLL_MS, max_records=_PORTION_RECORDS_MAX)
        # The position also passes transaction markers and removed records.
        if (reached := min(await consumer.position(place), offsets.stop)) > offsets.start:
            return [record for record in found.get(place, ()) if record.offset < reached], reached
        if monotonic() > deadline_s:
            raise DeadLetterError(
                f"cannot read the dead letters in {place.topic}:{place.partition}",
                details={"topic": place.topic, "partition": str(place.partition)},
            )
