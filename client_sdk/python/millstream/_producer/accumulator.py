"""Buffers records in batches per partition, within the limit of buffer.memory.

An ``RecordIntake`` fills the batches, and the sender takes them. Neither waits for the other, so a
program that is interrupted in the middle of an append can still flush. This module does no I/O, and
receives the clock as an argument.
"""

from collections import deque
from collections.abc import Callable
from operator import attrgetter

from millstream._client.clock import Clock
from millstream._client.cluster import TopicInfo
from millstream._client.config import ProducerConfig
from millstream._client.retry import Random
from millstream._errors import MillstreamError
from millstream._producer.batch import Batch
from millstream._producer.intake import RecordIntake
from millstream._producer.partition_queue import PartitionQueue, TopicQueues

# The maximum number of replaced intakes whose bytes are still counted individually.
_FORMER_MAX = 16
_GRANTED = attrgetter("granted")

Readiness = tuple[int, int]


class Accumulator:
    """The batch queues of all partitions, and the accounting of buffer.memory.

    Threads other than the sender's may call only ``release`` and the methods of ``Memory``.
    """

    def __init__(self, config: ProducerConfig, clock: Clock, random: Random) -> None:
        self._config = config
        self._clock = clock
        self._random = random
        self._topic_age_ms = config.metadata_max_age_ms
        self.topics: dict[str, TopicQueues] = {}
        # How often an entry was added to ``topics``.
        self._topics_added = 0
        # Partitions with unacknowledged records, in the order of their first record.
        self.active: dict[PartitionQueue, None] = {}
        # Called in the appending thread when there is a batch to send.
        self.on_ready: Callable[[], None] = _nothing
        # Called in the appending thread when a batch is full.
        self.on_full: Callable[[], None] = _nothing
        # Called when the intake has been replaced.
        self.on_renewed: Callable[[], None] = _nothing
        # For a transactional producer: raises an error unless a transaction accepts records.
        self.check_transaction: Callable[[], None] | None = None
        self._refusal: Callable[[], MillstreamError] | None = None
        # True once the producer has stopped sending.
        self.ended = False
        self.intake = RecordIntake(config, self, clock, random)
        # The intakes whose bytes are counted individually: the current one and its predecessors.
        self._intakes: dict[RecordIntake, None] = {self.intake: None}
        # The producer and next sequence number for forgotten topics, by topic id and partition.
        self.sequences: dict[tuple[bytes, int], tuple[tuple[int, int], int]] = {}
        # The bytes of closed batches that have not been released yet.
        self._closed = 0
        # The total of released bytes, and the recent releases that it does not include yet. Any
        # thread may release bytes, so they are queued first.
        self._returned = 0
        self._freed: deque[int] = deque()

    # ---- memory

    @property
    def buffered(self) -> int:
        """Bytes that wait for acknowledgement, including everything granted to drafts."""
        return self._config.buffer_memory - self.free_bytes()

    @property
    def returned(self) -> int:
        """The number of bytes that have been released so far."""
        return self._returned + sum(tuple(self._freed))

    @property
    def readiness(self) -> Readiness:
        """A value that changes whenever an append that has returned None may succeed."""
        return self.returned, self._topics_added

    def free_bytes(self) -> int:
        """Return the number of unused bytes of buffer.memory."""
        granted: int = sum(map(_GRANTED, tuple(self._intakes)))
        return self._config.buffer_memory - granted + self.returned

    def release(self, batch: Batch) -> None:
        """Return the bytes of a batch to buffer.memory. Any thread may call this."""
        batch.drop()
        size, batch.bytes = batch.bytes, 0
        self._freed.append(size)

    def close_drafts(self, queue: PartitionQueue, count: int | None = None) -> None:
        """Close the first ``count`` drafts of a queue, or all of them if ``count`` is None."""
        left = len(queue.drafts) if count is None else count
        for _ in range(left):
            # Close the batch before removing it, because other threads look for batches that may
            # still grow only in this queue.
            self._returned += queue.drafts[0].close()
            batch = queue.drafts.popleft()
            self._closed += batch.bytes
            queue.sealed.append(batch)

    def count_freed(self) -> None:
        """Add the recent releases to the total. Called periodically."""
        while self._freed:
            self._returned += self._freed[0]
            self._closed -= self._freed.popleft()
        if len(self._intakes) == 1:
            return
        # Read these before checking the conditions, because a thread may append at any moment.
        current = self.intake
        granted = current.granted
        former = [intake for intake in tuple(self._intakes) if intake is not current]
        if not former:
            return
        for intake in former[:-_FORMER_MAX]:
            self._returned -= intake.granted
            self._intakes.pop(intake, None)
        busy = any(intake.busy for intake in (*former, current))
        if not (self._closed or self.active or busy):
            # Nothing is buffered. Reclaim any bytes that an interrupted append has leaked.
            for intake in former:
                self._intakes.pop(intake, None)
            self._returned = granted

    # ---- queues

    def queues_of(self, topic: str) -> TopicQueues | None:
        """Return a topic's queues, or None if unknown. Raises the error passed to ``refuse``."""
        if self._refusal is not None:
            raise self._refusal()
        if self.check_transaction is not None:
            self.check_transaction()
        return self.topics.get(topic)

    def add(self, queue: PartitionQueue, batch: Batch) -> None:
        """Queue a batch that has its first record. Raises the error passed to ``refuse``."""
        if self._refusal is not None:
            raise self._refusal()
        if self.check_transaction is not None:
            self.check_transaction()
        queue.topic.used_ms = batch.created_ms
        queue.add(batch)
        # Do this last, because the sender removes empty queues from `active`.
        self.active[queue] = None
        self.on_ready()
        # The sender has just stopped. It reports the result only if it has closed the draft.
        if self.ended and (draft := batch.draft) is not None and draft.withdraw():
            assert self._refusal is not None
            batch.close()
            batch.complete(self._refusal())
            raise self._refusal()

    def draft_full(self) -> None:
        """Report that a batch is full and can be sent immediately."""
        self.on_full()

    def refuse(self, error: Callable[[], MillstreamError]) -> None:
        """Make every later append raise this error.

        Appends to an existing draft raise it once the draft is closed.
        """
        self._refusal = error
        self._use_new_intake()

    def renew(self, intake: RecordIntake) -> RecordIntake:
        """Replace this intake if it is still the current one, and return the current intake."""
        if self.intake is intake:
            self._use_new_intake()
        # A thread that still uses the old intake must not add to that intake's drafts.
        intake.forget_all()
        # The interrupted append may not have woken the sender.
        self.on_ready()
        return self.intake

    def _use_new_intake(self) -> None:
        made = RecordIntake(self._config, self, self._clock, self._random)
        self._intakes[made] = None
        self.intake = made
        self.on_renewed()

    def drop_idle(self, queue: PartitionQueue) -> None:
        """Remove a queue from ``active``, unless it has batches."""
        if queue.idle:
            self.active.pop(queue, None)
            if queue.drafts:  # another thread has just added a batch
                self.active[queue] = None

    def add_topic(self, info: TopicInfo) -> TopicQueues:
        """Create the queues of a topic, or update them."""
        queues = self.topics.get(info.name)
        if queues is None or queues.info.topic_id != info.topic_id:
            queues = TopicQueues(info)
            queues.used_ms = self._clock.monotonic_ms()
            for queue in queues.partitions:
                known = self.sequences.pop((info.topic_id, queue.number), None)
                if known is not None:
                    queue.producer, queue.next_sequence = known
            self._show(queues)
        else:
            self.update(queues, info)
        return queues

    def _show(self, queues: TopicQueues) -> None:
        """Let appends use these queues."""
        self.topics[queues.name] = queues
        self._topics_added += 1
        self.intake.forget(queues.name)

    def _hide(self, topic: str) -> TopicQueues:
        """Keep later appends from using a topic's queues, and return these."""
        queues = self.topics.pop(topic)
        self.intake.forget(topic)
        return queues

    def hand_over(self, queue: PartitionQueue, successor: TopicQueues) -> None:
        """Move a deleted topic's batches in front of those of the recreated topic.

        This leaves the batches that may have been appended, and those that belong to another
        partition now.
        """
        if queue.number >= len(successor.partitions):
            return
        self.close_drafts(queue)
        target = successor.partitions[queue.number]
        keys_stay = queue.topic.key_layout == successor.key_layout
        for batch in reversed(queue.batches()):
            if (
                batch.draft is None
                and not batch.indeterminate
                and (keys_stay or not batch.has_keys)
            ):
                batch.forget_sequence()
                target.sealed.appendleft(batch)
                self.active[target] = None
                (queue.in_flight if batch in queue.in_flight else queue.sealed).remove(batch)

    def update(self, queues: TopicQueues, info: TopicInfo) -> None:
        """Apply newer metadata."""
        if queues.update(info):
            self.intake.forget(info.name)

    def forget(self, topic: str) -> None:
        """Drop the queues of a topic, but keep its sequence numbers.

        Even a topic that seems deleted may return: a client cannot see a forbidden topic.
        """
        self._keep_sequences(self._hide(topic))

    def _keep_sequences(self, queues: TopicQueues) -> None:
        for queue in queues.partitions:
            if queue.next_sequence:
                place = queues.info.topic_id, queue.number
                self.sequences[place] = queue.producer, queue.next_sequence

    def forget_unused(self, now_ms: int) -> list[str]:
        """Drop topics that have been unused for metadata.max.age.ms; returns their names."""
        limit_ms = now_ms - self._topic_age_ms
        old = [name for name, one in self.topics.items() if one.used_ms < limit_ms and one.idle]
        forgotten = []
        for name in old:
            queues = self._hide(name)
            # Another thread may be appending to these queues. Its batch would get the same sequence
            # as the first one of the next queues, which a broker would drop as a duplicate.
            if any(intake.busy for intake in tuple(self._intakes)) or not queues.idle:
                self._show(queues)
            else:
                self._keep_sequences(queues)
                forgotten.append(name)
        return forgotten


def _nothing() -> None:
    """Do nothing. This is the default for the accumulator's callbacks."""
