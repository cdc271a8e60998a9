"""A consumer group: members, epochs, target and current assignments, committed offsets.

The state of a group is computed from its data. These are its states; ``TRANSITIONS`` has all
transitions between them::

    EMPTY        no members; there may be committed offsets
    ASSIGNING    members, subscriptions or topics changed: the group epoch was incremented and needs
                 a new target assignment
    RECONCILING  the target assignment exists; members release and take over partitions
    STABLE       every member has the group epoch and owns its target

A classic group (see ``classic_rebalancing``) has only classic members; a group never has both
kinds. It counts as ASSIGNING while its members join, and as RECONCILING while they wait for the
leader's assignments.

Only the ``apply_…`` methods change a group, both for requests and during replay. They accept
whatever the log contains: the checks are in ``membership``, ``rebalancing`` and
``offset_requests``.
"""

from enum import Enum

from millstream_server.coordinator.groups.state.pending_offsets import PendingOffsets
from millstream_server.coordinator.groups.state.records import (
    NO_PARTITIONS,
    ClassicGroup,
    ClassicMember,
    ClassicPhase,
    CommittedOffset,
    CurrentAssignment,
    GroupMetadata,
    MemberMetadata,
    Partition,
    Partitions,
)

_NOT_A_MEMBER = CurrentAssignment()
NOT_OWNED_EPOCH = -1


class GroupState(Enum):
    """The states of a group, as reported by DescribeGroup."""

    EMPTY = "empty"
    ASSIGNING = "assigning"
    RECONCILING = "reconciling"
    STABLE = "stable"


class GroupEvent(Enum):
    """Events that change the state of a group."""

    EPOCH_STEPPED = "epoch stepped"
    TARGET_MADE = "target made"
    CONVERGED = "converged"
    EMPTIED = "emptied"


_S, _E = GroupState, GroupEvent
TRANSITIONS: dict[tuple[GroupState, GroupEvent], GroupState] = {
    (_S.EMPTY, _E.EPOCH_STEPPED): _S.ASSIGNING,
    (_S.ASSIGNING, _E.TARGET_MADE): _S.RECONCILING,
    (_S.RECONCILING, _E.CONVERGED): _S.STABLE,
    (_S.RECONCILING, _E.EPOCH_STEPPED): _S.ASSIGNING,
    (_S.STABLE, _E.EPOCH_STEPPED): _S.ASSIGNING,
    (_S.ASSIGNING, _E.EMPTIED): _S.EMPTY,
    (_S.RECONCILING, _E.EMPTIED): _S.EMPTY,
    (_S.STABLE, _E.EMPTIED): _S.EMPTY,
}
_CLASSIC_STATES = {
    ClassicPhase.JOINING: _S.ASSIGNING,
    ClassicPhase.SYNCING: _S.RECONCILING,
    ClassicPhase.SETTLED: _S.STABLE,
}


class ConsumerGroup:
    """The state of one group."""

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        # None if the group never had members and only has committed offsets.
        self.metadata: GroupMetadata | None = None
        # By member id.
        self.members: dict[str, MemberMetadata] = {}
        self.targets: dict[str, Partitions] = {}
        self.currents: dict[str, CurrentAssignment] = {}
        self.committed_offsets: dict[Partition, CommittedOffset] = {}
        self.pending_offsets = PendingOffsets()
        # Member id by instance id.
        self.instances: dict[str, str] = {}
        # The id of the member that holds each partition. The partition's epoch is that member's
        # epoch.
        self.owners: dict[Partition, str] = {}
        # Members that do not own exactly their target yet.
        self.unreconciled: set[str] = set()
        # For a classic group: the members and assignments by member id, and the member ids by
        # instance id.
        self.classic_members: dict[str, ClassicMember] = {}
        self.classic_assignments: dict[str, bytes] = {}
        self.classic_instances: dict[str, str] = {}
        # The total size of the classic members' protocols and assignments.
        self.classic_bytes = 0
        # The member that left last. It is not stored, so it may be unknown after a failover.
        self.last_departed: MemberMetadata | ClassicMember | None = None
        # True for an idle group whose lag is not sampled. It is not stored: ``GroupExpiry`` sets
        # it, and any record of the group clears it.
        self.is_dormant = False

    # Properties

    @property
    def classic(self) -> ClassicGroup | None:
        """The classic state, or None unless the group's current or last members use the classic
        protocol."""
        return self.metadata.classic if self.metadata is not None else None

    @property
    def member_count(self) -> int:
        """Number of members of either kind."""
        return len(self.members) + len(self.classic_members)

    @property
    def assignor(self) -> str:
        """Name of the assignor last used, or of a classic group's protocol."""
        return self.metadata.assignor if self.metadata is not None else ""

    @property
    def group_epoch(self) -> int:
        """Incremented by every change that needs a new target assignment."""
        return self.metadata.group_epoch if self.metadata is not None else 0

    @property
    def target_epoch(self) -> int:
        """Group epoch of the target assignment."""
        return self.metadata.target_epoch if self.metadata is not None else 0

    @property
    def state(self) -> GroupState:
        """The state of the group, derived from its members, epochs and classic phase."""
        if self.classic_members and self.classic is not None:
            return _CLASSIC_STATES[self.classic.phase]
        if not self.members:
            return GroupState.EMPTY
        if self.group_epoch > self.target_epoch:
            return GroupState.ASSIGNING
        return GroupState.RECONCILING if self.unreconciled else GroupState.STABLE

    @property
    def has_offsets(self) -> bool:
        """True if the group has a committed or a pending offset."""
        return bool(self.committed_offsets or self.pending_offsets)

    @property
    def is_gone(self) -> bool:
        """True if the group has no data left."""
        return self.metadata is None and not (
            self.members
            or self.targets
            or self.currents
            or self.has_offsets
            or self.classic_members
            or self.classic_assignments
        )

    def target(self, member_id: str) -> Partitions:
        """Partitions that a member should own."""
        return self.targets.get(member_id, NO_PARTITIONS)

    def current(self, member_id: str) -> CurrentAssignment:
        """Partitions that a member owns, with its epochs."""
        return self.currents.get(member_id, _NOT_A_MEMBER)

    def partition_epoch(self, partition: Partition) -> int:
        """Return the epoch of the member that holds a partition, or -1 if the partition is free
        (invariant 25, one owner per partition)."""
        owner = self.owners.get(partition)
        return NOT_OWNED_EPOCH if owner is None else self.current(owner).member_epoch

    def is_free_for(self, partition: Partition, member_id: str) -> bool:
        """True if no other member holds the partition."""
        return self.owners.get(partition) in (None, member_id)

    def is_fenced(self, partition: Partition) -> bool:
        """True if a member has held the partition since before its offset was reset."""
        owner = self.owners.get(partition)
        return owner is not None and partition in self.current(owner).fenced

    # Changes

    def apply_group(self, value: GroupMetadata | None) -> None:
        """Apply the group's own record."""
        stale = self.target_epoch != (value.target_epoch if value is not None else 0)
        self.metadata = value
        if stale:
            for member_id in self.members:
                self._check_reconciled(member_id)

    def apply_member(self, member_id: str, value: MemberMetadata | None) -> None:
        """Apply a member's record."""
        old = self.members.pop(member_id, None)
        if old is not None and self.instances.get(old.instance_id) == member_id:
            del self.instances[old.instance_id]
        if value is not None:
            self.members[member_id] = value
            if value.instance_id:
                self.instances[value.instance_id] = member_id
        elif old is not None:
            self.last_departed = old
        self._check_reconciled(member_id)

    def apply_target(self, member_id: str, value: Partitions | None) -> None:
        """Apply a member's target assignment."""
        if value is None:
            self.targets.pop(member_id, None)
        else:
            self.targets[member_id] = value
        self._check_reconciled(member_id)

    def apply_current(self, member_id: str, value: CurrentAssignment | None) -> None:
        """Apply a member's current assignment."""
        old = self.current(member_id).held
        held = value.held if value is not None else NO_PARTITIONS
        for partition in old - held:
            if self.owners.get(partition) == member_id:
                del self.owners[partition]
        for partition in held - old:
            self.owners[partition] = member_id
        if value is None:
            self.currents.pop(member_id, None)
        else:
            self.currents[member_id] = value
        self._check_reconciled(member_id)

    def apply_committed_offset(self, partition: Partition, value: CommittedOffset | None) -> None:
        """Apply a committed offset."""
        if value is None:
            self.committed_offsets.pop(partition, None)
        else:
            self.committed_offsets[partition] = value

    def apply_classic_member(self, member_id: str, value: ClassicMember | None) -> None:
        """Apply the record of a classic member."""
        old = self.classic_members.pop(member_id, None)
        if old is not None:
            self.classic_bytes -= old.size
            if self.classic_instances.get(old.metadata.instance_id) == member_id:
                del self.classic_instances[old.metadata.instance_id]
        if value is not None:
            self.classic_members[member_id] = value
            self.classic_bytes += value.size
            if value.metadata.instance_id:
                self.classic_instances[value.metadata.instance_id] = member_id
        elif old is not None:
            self.last_departed = old

    def apply_classic_assignment(self, member_id: str, value: bytes | None) -> None:
        """Apply the assignment of a classic member."""
        self.classic_bytes -= len(self.classic_assignments.pop(member_id, b""))
        if value is not None:
            self.classic_assignments[member_id] = value
            self.classic_bytes += len(value)

    def _check_reconciled(self, member_id: str) -> None:
        if member_id not in self.members:
            self.unreconciled.discard(member_id)
            return
        current = self.current(member_id)
        reconciled = (
            current.member_epoch == self.target_epoch
            and not current.revoking
            and not current.fenced
            and current.assigned == self.target(member_id)
        )
        if reconciled:
            self.unreconciled.discard(member_id)
        else:
            self.unreconciled.add(member_id)
