"""Handlers that list, describe and delete groups."""

from collections.abc import Collection, Sequence

from msgspec import Struct
from msgspec.structs import replace

from millstream.shared.wording import counted
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.offset_changes import (
    delete_offsets,
    partitions_with_offsets,
)
from millstream_server.coordinator.groups.handlers.rebalancing import Rebalancer
from millstream_server.coordinator.groups.state.changes import (
    GroupChange,
    GroupResult,
    GroupResultBuilder,
)
from millstream_server.coordinator.groups.state.consumer_protocol import partitions_of, topics_of
from millstream_server.coordinator.groups.state.group import ConsumerGroup, GroupState
from millstream_server.coordinator.groups.state.records import (
    GroupMetadataRecord,
    MemberMetadata,
    Partitions,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState


class GroupSummary(Struct, frozen=True):
    """A group in a list."""

    group_id: str
    state: GroupState
    member_count: int
    # The protocol type of a classic group, and None for any other group.
    classic_type: str | None = None


class MemberDescription(Struct, frozen=True):
    """A member of a described group."""

    member_id: str
    metadata: MemberMetadata
    member_epoch: int
    owned: Partitions
    target: Partitions


class GroupDescription(Struct, frozen=True):
    """A described group."""

    group_id: str
    state: GroupState
    group_epoch: int
    assignor: str
    members: Sequence[MemberDescription]
    # The newest changes, oldest first.
    history: Sequence[GroupChange]
    # The partitions for which an open transaction has an offset.
    pending_offsets: Partitions


class GroupRequests:
    """The handlers of one shard."""

    def __init__(self, state: ShardState, rebalancer: Rebalancer) -> None:
        self._state = state
        self._rebalancer = rebalancer

    def list_groups(self, states: Collection[GroupState]) -> GroupResult[Sequence[GroupSummary]]:
        """List the groups in the given states, or all groups if ``states`` is empty."""
        return GroupResult(
            [
                GroupSummary(group_id, group.state, group.member_count, classic_type(group))
                for group_id, group in sorted(self._state.groups.items())
                if not states or group.state in states
            ]
        )

    def describe(self, group_id: str) -> GroupResult[GroupDescription]:
        """A group with its members. Raises ServiceError UNKNOWN_GROUP."""
        group = self.known(group_id)
        members = [
            MemberDescription(
                member_id,
                metadata,
                group.current(member_id).member_epoch,
                group.current(member_id).held,
                group.target(member_id),
            )
            for member_id, metadata in sorted(group.members.items())
        ]
        members += (self._classic_member(group, member) for member in sorted(group.classic_members))
        assignor = f"classic:{group.assignor}" if group.classic_members else group.assignor
        history = self._rebalancer.history(group_id)
        pending = frozenset(group.pending_offsets.partitions)
        return GroupResult(
            GroupDescription(
                group_id, group.state, group.group_epoch, assignor, members, history, pending
            )
        )

    def delete(self, group_id: str) -> GroupResult[None]:
        """Delete a group with its committed and pending offsets. Raises ServiceError UNKNOWN_GROUP
        or GROUP_NOT_EMPTY."""
        group = self.known(group_id)
        if group.member_count:
            raise ServiceError(
                Reason.GROUP_NOT_EMPTY, f"the group has {counted(group.member_count, 'member')}"
            )
        changes = GroupResultBuilder(self._state)
        delete_offsets(group, sorted(partitions_with_offsets(group)), changes)
        if group.metadata is not None:
            changes.emit(GroupMetadataRecord(group_id, None))
        self._rebalancer.forget(group_id)
        # After a crash between batches, the group has fewer committed offsets and can be deleted
        # again.
        return changes.result(None, divisible=True)

    def known(self, group_id: str) -> ConsumerGroup:
        """The group. Raises ServiceError UNKNOWN_GROUP."""
        group = self._state.group(group_id)
        if group is None:
            raise ServiceError(Reason.UNKNOWN_GROUP, f"no group {group_id!r} is known")
        return group

    def _classic_member(self, group: ConsumerGroup, member_id: str) -> MemberDescription:
        member = group.classic_members[member_id]
        metadata = replace(member.metadata, topics=topics_of(group, member) or ())
        owned = partitions_of(group, member_id, self._rebalancer.topics)
        return MemberDescription(member_id, metadata, group.group_epoch, owned, owned)


def classic_type(group: ConsumerGroup) -> str | None:
    """Return the protocol type of a classic group, or None for any other group. As in Kafka, a
    group that never had members counts as a classic group with an empty protocol type."""
    if group.metadata is None:
        return ""
    return None if group.classic is None else group.classic.protocol_type
