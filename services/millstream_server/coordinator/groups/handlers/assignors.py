"""The assignors, which decide which member should own which partition. They are pure.

``uniform`` (default) is sticky as far as the result stays balanced. If a partition could
move from one member to another, their counts differ by at most one. So the counts of members with
the same subscription differ by at most one. ``range`` assigns consecutive partitions of each topic
and gives a member the same partition numbers of every topic, for joining topics with equal keys.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from heapq import heapify, heappop, heappush

from msgspec import Struct

from millstream_server.coordinator.groups.state.records import NO_PARTITIONS, Partition, Partitions
from millstream_server.coordinator.groups.state.topics import TopicInfo

DEFAULT_ASSIGNOR = "uniform"


class Subscriber(Struct, frozen=True):
    """The properties of a member that an assignor needs."""

    member_id: str
    # Ids of the subscribed topics that exist.
    topic_ids: frozenset[bytes]
    rack: str = ""
    # The member's previous target assignment.
    previous: Partitions = NO_PARTITIONS
    # Static members are sorted by this, so that a restart moves no partitions.
    instance_id: str = ""


Assignor = Callable[[Collection[Subscriber], Mapping[bytes, TopicInfo]], dict[str, Partitions]]


def assign_uniform(
    subscribers: Collection[Subscriber], topics: Mapping[bytes, TopicInfo]
) -> dict[str, Partitions]:
    """A balanced assignment that moves as few partitions as possible."""
    draft = _AssignmentDraft(subscribers, topics)
    draft.keep_previous()
    alike = len({subscriber.topic_ids for subscriber in subscribers}) <= 1
    if alike:
        draft.trim_to_quota()
    draft.fill()
    if not alike:
        draft.balance()
    return {member: frozenset(owned) for member, owned in draft.owned.items()}


def assign_range(
    subscribers: Collection[Subscriber], topics: Mapping[bytes, TopicInfo]
) -> dict[str, Partitions]:
    """Consecutive partitions for each member, in the order of instance ids and member ids. If a
    topic cannot be divided evenly, the first members get one more."""
    owned: dict[str, set[Partition]] = {subscriber.member_id: set() for subscriber in subscribers}
    ordered = sorted(
        subscribers,
        key=lambda subscriber: (
            subscriber.instance_id or subscriber.member_id,
            subscriber.member_id,
        ),
    )
    for topic_id in sorted(set().union(*(subscriber.topic_ids for subscriber in subscribers))):
        sharing = [
            subscriber.member_id for subscriber in ordered if topic_id in subscriber.topic_ids
        ]
        share, extra = divmod(topics[topic_id].partition_count, len(sharing))
        begin = 0
        for index, member_id in enumerate(sharing):
            end = begin + share + (index < extra)
            owned[member_id].update((topic_id, number) for number in range(begin, end))
            begin = end
    return {member_id: frozenset(some) for member_id, some in owned.items()}


ASSIGNORS: Mapping[str, Assignor] = {DEFAULT_ASSIGNOR: assign_uniform, "range": assign_range}


def preferred_assignor(asked: Iterable[str]) -> str:
    """Return the assignor that most members request. In a tie, the default assignor wins, and
    otherwise the first by name."""
    votes: dict[str, int] = defaultdict(int)
    for name in asked:
        votes[name or DEFAULT_ASSIGNOR] += 1
    return min(
        votes,
        key=lambda name: (-votes[name], name != DEFAULT_ASSIGNOR, name),
        default=DEFAULT_ASSIGNOR,
    )


class _AssignmentDraft:
    """A uniform assignment under construction. Everything is sorted, so that the same input gives
    the same assignment on every node."""

    def __init__(
        self, subscribers: Collection[Subscriber], topics: Mapping[bytes, TopicInfo]
    ) -> None:
        self.subscribers = sorted(subscribers, key=lambda subscriber: subscriber.member_id)
        self.owned: dict[str, set[Partition]] = {
            subscriber.member_id: set() for subscriber in self.subscribers
        }
        self._racks = {subscriber.member_id: subscriber.rack for subscriber in self.subscribers}
        self._sharing: dict[bytes, list[str]] = defaultdict(list)
        for subscriber in self.subscribers:
            for topic_id in subscriber.topic_ids:
                self._sharing[topic_id].append(subscriber.member_id)
        self._topics = {topic_id: topics[topic_id] for topic_id in sorted(self._sharing)}
        self._owner: dict[Partition, str] = {}

    def keep_previous(self) -> None:
        """Start with the previous targets, except for partitions that no longer exist or are not
        subscribed."""
        for subscriber in self.subscribers:
            for partition in sorted(subscriber.previous):
                topic = self._topics.get(partition[0])
                fits = topic is not None and partition[1] < topic.partition_count
                if fits and partition[0] in subscriber.topic_ids and partition not in self._owner:
                    self._give(partition, subscriber.member_id)

    def trim_to_quota(self) -> None:
        """Take partitions from members that exceed their fair share, assuming that all members have
        the same subscription. If the division leaves a remainder, the members that own the most
        partitions keep one extra."""
        total = sum(topic.partition_count for topic in self._topics.values())
        share, extra = divmod(total, max(1, len(self.subscribers)))
        for member in sorted(self.owned, key=lambda member: (-len(self.owned[member]), member)):
            quota = share
            if extra and len(self.owned[member]) > share:
                extra -= 1
                quota += 1
            for partition in self._keeping_order(member)[quota:]:
                self._take(partition)

    def fill(self) -> None:
        """Assign each free partition to a member with the fewest partitions, preferring a member in
        the rack of one of the partition's replicas."""
        for topic_id, topic in self._topics.items():
            free = [
                (topic_id, number)
                for number in range(topic.partition_count)
                if (topic_id, number) not in self._owner
            ]
            if not free:
                continue
            heap = [(len(self.owned[member]), member) for member in self._sharing[topic_id]]
            heapify(heap)
            for partition in free:
                count, member = heappop(heap)
                near = self._near(topic, partition, count, member, heap)
                if near is not None:
                    heap[heap.index((count, near))] = (count, member)
                    heapify(heap)
                    member = near
                self._give(partition, member)
                heappush(heap, (count + 1, member))

    def balance(self) -> None:
        """Move partitions from members to others that own at least two fewer, until there are no
        such pairs. The loop terminates because every move lowers the sum of the squared counts."""
        moved = True
        while moved:
            moved = False
            for topic_id in self._topics:
                while self._move_one(topic_id):
                    moved = True

    def _move_one(self, topic_id: bytes) -> bool:
        sharing = self._sharing[topic_id]
        taker = min(sharing, key=lambda member: (len(self.owned[member]), member))
        least = len(self.owned[taker])
        if max(len(self.owned[member]) for member in sharing) - least < 2:
            return False
        for giver in sorted(sharing, key=lambda member: (-len(self.owned[member]), member)):
            if len(self.owned[giver]) - least < 2:
                return False
            of_topic = [some for some in self.owned[giver] if some[0] == topic_id]
            if of_topic:
                partition = max(of_topic)
                self._take(partition)
                self._give(partition, taker)
                return True
        return False

    def _near(
        self,
        topic: TopicInfo,
        partition: Partition,
        count: int,
        first: str,
        heap: list[tuple[int, str]],
    ) -> str | None:
        """Return a member that shares a rack with the partition and owns as few partitions as
        ``first``. Returns None if there is no such member, or if ``first`` is in such a rack."""
        if not topic.racks or self._racks[first] in topic.racks[partition[1]]:
            return None
        racks = topic.racks[partition[1]]
        near = [member for other, member in heap if other == count and self._racks[member] in racks]
        return min(near, default=None)

    def _keeping_order(self, member: str) -> list[Partition]:
        """Return the member's partitions in the order in which it should keep them. Partitions in
        its rack come first. Then the first partition of every topic precedes the second of any
        topic."""
        seen: dict[bytes, int] = defaultdict(int)
        keys = []
        for partition in sorted(self.owned[member]):
            racks = self._topics[partition[0]].racks
            far = bool(racks) and self._racks[member] not in racks[partition[1]]
            keys.append((far, seen[partition[0]], partition))
            seen[partition[0]] += 1
        return [partition for _, _, partition in sorted(keys)]

    def _give(self, partition: Partition, member: str) -> None:
        self._owner[partition] = member
        self.owned[member].add(partition)

    def _take(self, partition: Partition) -> None:
        self.owned[self._owner.pop(partition)].discard(partition)
