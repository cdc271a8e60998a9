"""A share group: its settings, its members, and its state in each partition."""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import partial

from msgspec import Struct

from millstream.record.queue_limits import WORKER_TOPICS_MAX, topic_count_problem
from millstream.shared.wording import counted
from millstream.v1.queue_service_pb2 import ReceiveRequest
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import queue_record_pb2 as pb
from millstream_server.queues.state.dead_letters import DeadLetterBacklogs
from millstream_server.queues.state.partition import SharePartition
from millstream_server.queues.state.records import QueueRecord
from millstream_server.queues.state.settings import (
    AUTO_OFFSET_RESET,
    ISOLATION_LEVEL,
    QueueConfig,
    check_setting_name,
    settings_of,
)
from millstream_server.queues.state.slots import Part
from millstream_server.queues.state.suspects import SuspectWindows

# The id of a topic, and a partition number.
PartitionKey = tuple[bytes, int]

_ID_BYTES_MAX = 255
# With more dead-letter topics than this, a group forgets those of deleted topics.
_TOPICS_MAX = WORKER_TOPICS_MAX
# The dead-letter topics are stored in the group's record: their names, the names of their sources,
# and about this much else for each.
_ROUTES_BYTES_MAX = 1024 * 1024
_ROUTE_BYTES = 64
_CLIENT_ID_CHARACTERS_MAX = 255
# Kafka's epochs are signed 32-bit numbers.
_EPOCH_MAX = (1 << 31) - 1
# Unlike Kafka's default, this isolation level runs no aborted jobs. The start is stored too,
# because a coordinator of release 0.7.0 has another default.
_SAFE_SETTINGS = {AUTO_OFFSET_RESET: "earliest", ISOLATION_LEVEL: "read_committed"}


class Member(Struct):
    """A worker of a queue. Its locks do not depend on its membership."""

    value: pb.ShareMemberValue
    # Monotonic time of its last request.
    seen_ms: int


def check_id(field: str, value: str, reason: Reason = Reason.INVALID_REQUEST) -> None:
    """Raise ServiceError unless the id of a group or a member fits into the keys of records."""
    if not 0 < (size := len(value.encode())) <= _ID_BYTES_MAX:
        raise ServiceError(
            reason, f"{field} is {size} bytes long, but must be 1 to {_ID_BYTES_MAX} for a queue"
        )


def check_topic_count(count: int) -> None:
    """Raise ServiceError unless one member may receive from this many topics."""
    if problem := topic_count_problem(count):
        raise ServiceError(Reason.INVALID_REQUEST, problem)


def check_receive(request: ReceiveRequest) -> None:
    """Raise ServiceError if a request is invalid in any state of the queue."""
    check_id("member_id", request.member_id)
    check_topic_count(len(request.topics))
    if bool(request.topics) == bool(request.partitions):
        raise ServiceError(Reason.INVALID_REQUEST, "give either topics or partitions")


def check_dead_letter_topics(by_source: Mapping[str, str]) -> None:
    """Raise ServiceError unless these dead-letter topics fit into the record of a group."""
    size = sum(_ROUTE_BYTES + len(source) + len(name) for source, name in by_source.items())
    if size > _ROUTES_BYTES_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"dead_letter_topics: one queue cannot store the names of {len(by_source)} topics: "
            "delete the topics that are no longer used, or give some of them to another queue",
        )


def member_value(client_id: str, client_host: str, topics: Iterable[str]) -> pb.ShareMemberValue:
    """Return the stored form of a member."""
    return pb.ShareMemberValue(
        client_id=client_id[:_CLIENT_ID_CHARACTERS_MAX],
        client_host=client_host,
        topics=sorted(set(topics)),
    )


class ShareGroup:
    """One queue. Its methods change the state at once, and ``take_changes`` returns the records
    that store those changes."""

    def __init__(
        self,
        group_id: str,
        config: QueueConfig,
        stored: Iterable[QueueRecord],
        now_ms: int,
        on_change: Callable[["ShareGroup"], None],
    ) -> None:
        self.group_id = group_id
        self._config = config
        self._on_change = on_change
        self._stored_value: bytes | None = None
        self.members: dict[str, Member] = {}
        parts: dict[PartitionKey, dict[int, dict[int, bytes]]] = {}
        for key, data in stored:
            assert data is not None
            if key.kind == pb.QUEUE_RECORD_KIND_GROUP:
                self._stored_value = data
            elif key.kind == pb.QUEUE_RECORD_KIND_MEMBER:
                self.members[key.member_id] = Member(pb.ShareMemberValue.FromString(data), now_ms)
            else:
                kinds = parts.setdefault((key.topic_id, key.partition), {})
                kinds.setdefault(key.kind, {})[key.slot] = data
        value = pb.ShareGroupValue.FromString(self._stored_value or b"")
        #: Grows with each change of the members or topics. Zero: the group only has settings.
        self.epoch = value.epoch
        self.was_joined = value.was_joined
        self.own_settings = dict(value.settings)
        self.settings = settings_of(self.own_settings, config.defaults)
        self.dead_letter_topics = dict(value.dead_letter_topics)
        self.backlogs = DeadLetterBacklogs(value.dead_letter_backlogs, partial(on_change, self))
        #: The partition count of each topic when the group subscribed to it, by topic id.
        self.topics = {topic.topic_id: topic.partition_count for topic in value.topics}
        self._changed_partitions: dict[PartitionKey, None] = {}
        self.partitions = {
            key: SharePartition(kinds, now_ms, partial(self._partition_changed, key))
            for key, kinds in parts.items()
        }
        self.suspect_windows = SuspectWindows()
        self._changed_members: dict[str, None] = {}
        # Changes that must be stored before all others.
        self._deletions: list[list[QueueRecord]] = []
        self._is_deleted = False

    # Settings

    def configure(self, own_settings: Mapping[str, str], dead_letters: Mapping[str, str]) -> None:
        """Replace the group's own settings, and change dead-letter topics. Raises ServiceError."""
        self.settings = settings_of(own_settings, self._config.defaults)
        self.own_settings = dict(own_settings)
        # An empty name is kept, so that a worker does not replace that choice with its default.
        self.dead_letter_topics.update(dead_letters)
        self._on_change(self)

    def make_space_for(self, sources: Iterable[str], existing: Container[str]) -> None:
        """Forget the names of deleted topics, if the group would otherwise have many. Until then, a
        topic that is recreated keeps its dead-letter topic."""
        routes = self.dead_letter_topics
        if max(len(routes.keys() | sources), len(self.backlogs.values)) <= _TOPICS_MAX:
            return
        in_use = {name for member in self.members.values() for name in member.value.topics}
        self.dead_letter_topics = {
            source: name
            for source, name in routes.items()
            if source in existing or source in in_use
        }
        self.backlogs.keep_only(existing)
        self._on_change(self)

    def use_safe_defaults(self) -> None:
        """Give the group the settings of a queue that a gRPC client or a topic starts, unless it
        has its own."""
        if not _SAFE_SETTINGS.keys() <= self.own_settings.keys():
            self.configure({**_SAFE_SETTINGS, **self.own_settings}, {})

    @property
    def is_only_adopted(self) -> bool:
        """True if the group exists only because a topic has named it."""
        is_used = self.was_joined or self.dead_letter_topics or self.own_settings != _SAFE_SETTINGS
        return not is_used and self.epoch > 0 and not any(self.topics.values())

    # Members

    def join(self, member_id: str, value: pb.ShareMemberValue, now_ms: int) -> None:
        """Add a member, or update it. Raises ServiceError."""
        check_topic_count(len(value.topics))
        member = self.members.get(member_id)
        if member is None:
            check_id("member_id", member_id)
            if len(self.members) >= self._config.members_max:
                raise ServiceError(
                    Reason.GROUP_FULL,
                    f"the queue already has {counted(len(self.members), 'member')}",
                )
        if member is None or member.value != value:
            self._member_changed(member_id)
        self.members[member_id] = Member(value, now_ms)
        self.was_joined = True

    def note_request(self, member_id: str, now_ms: int) -> None:
        """Extend the session of a member, if it has one."""
        if (member := self.members.get(member_id)) is not None:
            member.seen_ms = now_ms

    def leave(self, member_id: str) -> None:
        """Remove a member, if it exists."""
        if self.members.pop(member_id, None) is not None:
            self._member_changed(member_id)

    def check_empty(self) -> None:
        """Raise ServiceError GROUP_NOT_EMPTY if the group has members."""
        if self.members:
            raise ServiceError(
                Reason.GROUP_NOT_EMPTY,
                f"the queue {self.group_id!r} has workers ({len(self.members)}): stop them first. "
                f"A killed worker counts for {self.settings.session_timeout_ms // 1000} s",
            )

    @property
    def next_epoch(self) -> int:
        """The epoch after the next change."""
        return self.epoch % _EPOCH_MAX + 1

    def _member_changed(self, member_id: str) -> None:
        self._changed_members[member_id] = None
        self.epoch = self.next_epoch
        self._on_change(self)

    # Partitions

    def subscribe(self, topic_id: bytes, partition_count: int) -> None:
        """Remember how many partitions a topic had when the group first read it."""
        if topic_id not in self.topics:
            self.topics[topic_id] = partition_count
            self.epoch = self.next_epoch
            self._on_change(self)

    def was_added(self, key: PartitionKey) -> bool:
        """Return True if the partition was created after the group had subscribed to its topic."""
        topic_id, number = key
        return topic_id in self.topics and number >= self.topics[topic_id]

    def start_at(self, key: PartitionKey, offset: int) -> SharePartition:
        """Give the group a position in a partition, which replaces any former state."""
        if key not in self.partitions:
            self.partitions[key] = SharePartition({}, 0, partial(self._partition_changed, key))
        self.partitions[key].reset(offset)
        return self.partitions[key]

    def forget_topic(self, topic_id: bytes) -> None:
        """Delete the state in all partitions of a topic."""
        self.topics.pop(topic_id, None)
        for key in [key for key in self.partitions if key[0] == topic_id]:
            self._deletions.append(self._records_of(key, self.partitions.pop(key).deletion()))
            self._changed_partitions.pop(key, None)
        self._on_change(self)

    def delete(self) -> None:
        """Delete everything that the group has stored."""
        for topic_id, _ in list(self.partitions):
            self.forget_topic(topic_id)
        self._is_deleted = True
        self._on_change(self)

    def _partition_changed(self, key: PartitionKey) -> None:
        self._changed_partitions[key] = None
        self._on_change(self)

    # Time

    def expire(self, now_ms: int) -> None:
        """Remove the members and release the locks that have expired."""
        oldest_ms = now_ms - self.settings.session_timeout_ms
        for member_id, member in list(self.members.items()):
            if member.seen_ms <= oldest_ms:
                self.leave(member_id)
        for partition in self.partitions.values():
            partition.expire_locks(self.settings, now_ms)

    def restart_timers(self, now_ms: int) -> None:
        """Let all sessions and locks begin again, after a pause of the coordinator."""
        for member in self.members.values():
            member.seen_ms = now_ms
        for partition in self.partitions.values():
            partition.restart_locks(now_ms)

    # Storing

    def take_changes(self) -> Iterator[list[QueueRecord]]:
        """Yield the changes since the last call. Each list must be stored atomically."""
        deletions, self._deletions = self._deletions, []
        yield from deletions
        if records := [*self._own_change(), *self._member_changes()]:
            yield records
        changed, self._changed_partitions = self._changed_partitions, {}
        for key in changed:
            for batch in self.partitions[key].take_batches():
                yield self._records_of(key, batch)

    def _own_change(self) -> Iterator[QueueRecord]:
        value = pb.ShareGroupValue(
            epoch=self.epoch,
            settings=self.own_settings,
            topics=[
                pb.SharedTopic(topic_id=topic_id, partition_count=count)
                for topic_id, count in sorted(self.topics.items())
            ],
            dead_letter_topics=self.dead_letter_topics,
            dead_letter_backlogs=self.backlogs.stored(),
            was_joined=self.was_joined,
        )
        data = None if self._is_deleted else value.SerializeToString(deterministic=True)
        if data != self._stored_value:
            self._stored_value = data
            key = pb.QueueRecordKey(group_id=self.group_id, kind=pb.QUEUE_RECORD_KIND_GROUP)
            yield QueueRecord(key, data)

    def _member_changes(self) -> Iterator[QueueRecord]:
        changed, self._changed_members = self._changed_members, {}
        for member_id in changed:
            member = self.members.get(member_id)
            key = pb.QueueRecordKey(
                group_id=self.group_id, kind=pb.QUEUE_RECORD_KIND_MEMBER, member_id=member_id
            )
            yield QueueRecord(key, None if member is None else member.value.SerializeToString())

    def _records_of(self, key: PartitionKey, parts: Iterable[Part]) -> list[QueueRecord]:
        topic_id, number = key
        return [
            QueueRecord(
                pb.QueueRecordKey(
                    group_id=self.group_id,
                    kind=kind,
                    topic_id=topic_id,
                    partition=number,
                    slot=slot,
                ),
                value,
            )
            for kind, slot, value in parts
        ]


def changed_settings(
    own: Mapping[str, str], changes: Mapping[str, str], unset: Sequence[str]
) -> dict[str, str]:
    """Return a group's own settings after a change. Raises ServiceError for an unknown name."""
    for name in unset:
        check_setting_name(name)
    return {name: value for name, value in {**own, **changes}.items() if name not in unset}
