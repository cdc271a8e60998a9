"""The batch queues of a topic's partitions. An intake fills them, and the sender empties them."""

from collections import deque
from itertools import count

from millstream._client.cluster import TopicInfo
from millstream._errors import MillstreamError
from millstream._producer.batch import Batch


class PartitionQueue:
    """The batches of one partition that are not acknowledged yet."""

    __slots__ = (
        "drafts",
        "in_flight",
        "last_failure",
        "leader_epoch",
        "next_sequence",
        "number",
        "outstanding",
        "producer",
        "retry_at_ms",
        "retrying",
        "sealed",
        "topic",
    )

    def __init__(self, topic: "TopicQueues", number: int) -> None:
        self.topic = topic
        self.number = number
        # Batches that can still receive records, in order. Normally only the last one does.
        self.drafts: deque[Batch] = deque()
        # Closed batches that have not been sent yet. They come before the drafts.
        self.sealed: deque[Batch] = deque()
        # Batches that were sent and are not acknowledged, in order of their sequences.
        self.in_flight: list[Batch] = []
        self.outstanding = 0
        # Sequence of the next batch under this (producer id, epoch).
        self.next_sequence = 0
        self.producer = (0, 0)
        # True after a failed attempt. All batches in flight are then resent before any new batch.
        self.retrying = False
        self.retry_at_ms = 0
        # Leader epoch at the last send. After an election we retry without waiting.
        self.leader_epoch = -1
        # The error of the latest attempt. It explains why the later batches were never sent.
        self.last_failure: MillstreamError | None = None

    def add(self, batch: Batch) -> None:
        """Queue a batch that may still grow, and stop the earlier batches from growing.

        Two intakes may briefly fill the same queue. A record must not overtake one that its thread
        sent earlier, so it must not be added to an earlier batch.
        """
        self.drafts.append(batch)
        if len(self.drafts) == 1:
            return
        is_earlier = False
        for place in count(1):
            try:
                other = self.drafts[-place]
            except IndexError:  # the sender has taken the others
                return
            if other is batch:
                is_earlier = True
            elif is_earlier:
                draft = other.draft
                if draft is None:
                    return
                grew = not (draft.full or draft.closed)
                draft.end()
                if not grew:
                    return

    def batches(self) -> list[Batch]:
        """All batches, in order."""
        return [*self.in_flight, *self.sealed, *self.drafts]

    @property
    def leader_id(self) -> int | None:
        """The partition's leader; None while it has none."""
        return self.topic.info.partitions[self.number].leader_id

    @property
    def idle(self) -> bool:
        """True if there are no unacknowledged records."""
        return not (self.drafts or self.sealed or self.in_flight)


class TopicQueues:
    """The partitions of one topic."""

    __slots__ = ("deleted", "info", "missing", "name", "partitions", "unconfirmed", "used_ms")

    def __init__(self, info: TopicInfo) -> None:
        self.name = info.name
        self.info = info
        self.partitions = [PartitionQueue(self, n) for n in range(len(info.partitions))]
        # Monotonic time at which the newest batch was opened.
        self.used_ms = 0
        # The error for records of a deleted topic, or None while the topic exists.
        self.deleted: MillstreamError | None = None
        # True from a restore until the restored cluster describes a topic of this name.
        self.unconfirmed = False
        # True while it is unknown whether a topic that the watch lacks is deleted, recreated or
        # forbidden.
        self.missing = False

    @property
    def idle(self) -> bool:
        """True if no partition has unacknowledged records."""
        return all(queue.idle for queue in self.partitions)

    @property
    def key_layout(self) -> tuple[int, int]:
        """The properties of the topic that determine the partition of a key."""
        return len(self.partitions), self.info.key_partitioner

    def update(self, info: TopicInfo) -> bool:
        """Apply newer metadata, and return True if keys now map to other partitions.

        Only a restore reduces the number of partitions.
        """
        layout = self.key_layout
        self.info = info
        start, count = len(self.partitions), len(info.partitions)
        added = [PartitionQueue(self, n) for n in range(start, count)]
        self.partitions = self.partitions[:count] + added
        return self.key_layout != layout
