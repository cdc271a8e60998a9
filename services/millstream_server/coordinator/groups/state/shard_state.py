"""The state of all groups of one shard, as stored in its log."""

from collections.abc import Callable

from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import (
    ClassicMemberRecord,
    CommittedOffsetRecord,
    CurrentAssignmentRecord,
    GroupMetadataRecord,
    MemberMetadataRecord,
    PendingOffsetRecord,
    Record,
    TargetAssignmentRecord,
)


class ShardState:
    """The groups of a shard. Only ``apply`` changes them."""

    def __init__(self, check_new_id: Callable[[str], None] = lambda group_id: None) -> None:
        #: Raises ServiceError if a new group cannot have this id.
        self.check_new_id = check_new_id
        self.groups: dict[str, ConsumerGroup] = {}
        # The sum over all groups.
        self.classic_bytes = 0

    def group(self, group_id: str) -> ConsumerGroup | None:
        """The group with this id, or None."""
        return self.groups.get(group_id)

    def apply(self, record: Record) -> None:
        """Apply a record, for a request or during replay."""
        group = self.groups.get(record.group_id)
        if group is None:
            if record.value is None:
                return
            group = self.groups[record.group_id] = ConsumerGroup(record.group_id)
        group.is_dormant = False
        if isinstance(record, CommittedOffsetRecord):
            group.apply_committed_offset((record.topic_id, record.partition), record.value)
        elif isinstance(record, PendingOffsetRecord):
            partition = (record.topic_id, record.partition)
            group.pending_offsets.apply(partition, record.producer_id, record.value)
        elif isinstance(record, CurrentAssignmentRecord):
            group.apply_current(record.member_id, record.value)
        elif isinstance(record, TargetAssignmentRecord):
            group.apply_target(record.member_id, record.value)
        elif isinstance(record, MemberMetadataRecord):
            group.apply_member(record.member_id, record.value)
        elif isinstance(record, GroupMetadataRecord):
            group.apply_group(record.value)
        else:
            self.classic_bytes -= group.classic_bytes
            if isinstance(record, ClassicMemberRecord):
                group.apply_classic_member(record.member_id, record.value)
            else:
                group.apply_classic_assignment(record.member_id, record.value)
            self.classic_bytes += group.classic_bytes
        if record.value is None and group.is_gone:
            del self.groups[record.group_id]
