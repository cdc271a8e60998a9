"""The records of a shard, which ``ShardState.apply`` applies, both for requests and during replay.

There is one type for each thing that changes independently. A record with the value ``None``
deletes it and becomes a tombstone in the log.
"""

from collections.abc import Iterable
from enum import Enum

from msgspec import Struct

# (topic id, partition number)
Partition = tuple[bytes, int]
Partitions = frozenset[Partition]
NO_PARTITIONS: Partitions = frozenset()
# As a committed offset, this value stands for the log start offset. Other negative values mean that
# there is no committed offset.
EARLIEST_OFFSET = -2


def by_topic(partitions: Iterable[Partition]) -> dict[bytes, list[int]]:
    """Partition numbers by topic id, both ascending."""
    numbers: dict[bytes, list[int]] = {}
    for topic_id, number in sorted(partitions):
        numbers.setdefault(topic_id, []).append(number)
    return numbers


class ClassicPhase(Enum):
    """The rebalance phase of a classic group (see ``classic_rebalancing``)."""

    SETTLED = 0
    JOINING = 1
    SYNCING = 2


class ClassicGroup(Struct, frozen=True):
    """The state that only classic groups have."""

    # What the group is for, such as "consumer" or "connect".
    protocol_type: str = ""
    phase: ClassicPhase = ClassicPhase.SETTLED
    leader_id: str = ""


class GroupMetadata(Struct, frozen=True):
    """The state of a group, without its members."""

    group_epoch: int = 0
    # Group epoch of the target assignment.
    target_epoch: int = 0
    # Name of the assignor used; empty before the first assignment.
    assignor: str = ""
    # Fingerprint of the subscribed topics at the last assignment, see ``TopicIndex``.
    topics_fingerprint: int = 0
    # When the group became empty, wall-clock milliseconds; 0 while it has members.
    empty_since_ms: int = 0
    # (topic id, number of partitions) at the last assignment, sorted.
    known_topics: tuple[tuple[bytes, int], ...] = ()
    # Set for a classic group. Both epochs then hold its generation, and ``assignor`` holds its
    # protocol.
    classic: ClassicGroup | None = None


class MemberMetadata(Struct, frozen=True):
    """The settings that a member joined with."""

    instance_id: str = ""
    client_id: str = ""
    client_host: str = ""
    rack: str = ""
    # Sorted, without duplicates.
    topics: tuple[str, ...] = ()
    topic_pattern: str = ""
    assignor: str = ""
    session_timeout_ms: int = 0
    rebalance_timeout_ms: int = 0


class ClassicMember(Struct, frozen=True):
    """A member of a classic group, as of its last join."""

    # Has no subscription or assignor, because the protocols contain them.
    metadata: MemberMetadata
    # The (name, metadata) pairs in order of preference. The leader receives the metadata of the
    # chosen protocol.
    protocols: tuple[tuple[str, bytes], ...]

    @property
    def size(self) -> int:
        """The size of the member's protocols in bytes."""
        return sum(len(name.encode()) + len(data) for name, data in self.protocols)

    def offer(self, protocol: str) -> bytes:
        """Return the member's metadata for a protocol, or b"" if the member does not offer it."""
        return dict(self.protocols).get(protocol, b"")


class CurrentAssignment(Struct, frozen=True):
    """The partitions that a member owns, and its epochs."""

    member_epoch: int = 0
    # Newest earlier epoch that the member is known to have received.
    previous_epoch: int = 0
    # Partitions that the member may use.
    assigned: Partitions = NO_PARTITIONS
    # Partitions that the member must release but may still be using.
    revoking: Partitions = NO_PARTITIONS
    # True for a static member that left temporarily.
    away: bool = False
    # (epoch, partitions) for the partitions that the member received before its current epoch.
    received_earlier: tuple[tuple[int, Partitions], ...] = ()
    # The held partitions whose offset was reset. The member must release them, and cannot commit
    # in them until then.
    fenced: Partitions = NO_PARTITIONS

    @property
    def held(self) -> Partitions:
        """All partitions that no other member may use."""
        return self.assigned | self.revoking if self.revoking else self.assigned

    def owned_since(self, epoch: int) -> Partitions:
        """Return the partitions that the member has held without interruption since an epoch."""
        if epoch == self.member_epoch:
            return self.held
        if epoch > self.member_epoch:
            return NO_PARTITIONS
        earlier = (some for received, some in self.received_earlier if received <= epoch)
        return self.held & NO_PARTITIONS.union(*earlier)


class PartitionReset(Struct, frozen=True):
    """A reset of one partition, see ``partition_resets``."""

    # None if the group had no committed offset.
    former_offset: int | None
    offset: int


class CommittedOffset(Struct, frozen=True):
    """A committed offset: everything in [0, offset) and in ``ranges`` is processed."""

    # Negative only if a Kafka client committed a negative offset (see ``EARLIEST_OFFSET``).
    offset: int
    leader_epoch: int | None = None
    metadata: str = ""
    commit_timestamp_ms: int = 0
    # Number of resets.
    generation: int = 0
    # (begin, end) after ``offset``: separate and ascending.
    ranges: tuple[tuple[int, int], ...] = ()
    # Set if this generation began with a reset of this one partition.
    reset: PartitionReset | None = None
    # The time from the group's first commit in this partition to this one.
    lifetime_ms: int = 0


class PendingRule(Enum):
    """How a pending offset is applied; see ``PendingRule`` in ``group_record.proto``."""

    ADVANCE = 0
    REPLACE = 1
    OVERWRITE = 2


class PendingOffset(Struct, frozen=True):
    """An offset that is committed if its transaction commits."""

    transaction_number: int
    # Orders the pending offsets that several producers hold for one partition.
    sequence: int
    rule: PendingRule
    position: CommittedOffset


class GroupMetadataRecord(Struct, frozen=True):
    """A group changed or was deleted."""

    group_id: str
    value: GroupMetadata | None


class MemberMetadataRecord(Struct, frozen=True):
    """A member joined, changed or left."""

    group_id: str
    member_id: str
    value: MemberMetadata | None


class TargetAssignmentRecord(Struct, frozen=True):
    """The target assignment of a member."""

    group_id: str
    member_id: str
    value: Partitions | None


class CurrentAssignmentRecord(Struct, frozen=True):
    """The current assignment of a member."""

    group_id: str
    member_id: str
    value: CurrentAssignment | None


class CommittedOffsetRecord(Struct, frozen=True):
    """A committed offset changed or was deleted."""

    group_id: str
    topic_id: bytes
    partition: int
    value: CommittedOffset | None


class PendingOffsetRecord(Struct, frozen=True):
    """A transaction added an offset, or the offset is no longer pending."""

    group_id: str
    topic_id: bytes
    partition: int
    producer_id: int
    value: PendingOffset | None


class ClassicMemberRecord(Struct, frozen=True):
    """A member of a classic group joined, changed or left."""

    group_id: str
    member_id: str
    value: ClassicMember | None


class ClassicAssignmentRecord(Struct, frozen=True):
    """The assignment that the leader of a classic group computed for a member."""

    group_id: str
    member_id: str
    value: bytes | None


Record = (
    GroupMetadataRecord
    | MemberMetadataRecord
    | TargetAssignmentRecord
    | CurrentAssignmentRecord
    | CommittedOffsetRecord
    | PendingOffsetRecord
    | ClassicMemberRecord
    | ClassicAssignmentRecord
)
