"""Resets the committed offset of one partition while its group keeps running.

The partition's owner has a position and buffered records from before the reset, so it is *fenced*
in the same batch of records that changes the offset:

- A KIP-848 member must release the partition, and all commits in the partition fail until it has.
  It then receives the partition again in a new epoch, and fetches the new offset. Clients release
  a partition only when the application polls, so a late commit or seek of the application cannot
  undo the reset. Removing the member would not ensure that, because SDKs rejoin in the background.
  It would also give its other partitions a second owner (invariant 25, one owner per partition).
- The coordinator cannot revoke a single partition from a classic member, so it removes the member.
- A consumer that is not a member fails to commit, because the generation has changed. Kafka's
  commits name no generation: see ``undoes_skip``.
"""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.classic_rebalancing import ClassicRebalancer
from millstream_server.coordinator.groups.handlers.offset_changes import (
    covers,
    discard_pending,
    store_offset,
)
from millstream_server.coordinator.groups.handlers.offset_requests import (
    OWNERSHIP_PROOF,
    OffsetRequests,
)
from millstream_server.coordinator.groups.handlers.rebalancing import Rebalancer
from millstream_server.coordinator.groups.state.changes import (
    AssignmentReason,
    GroupResult,
    GroupResultBuilder,
)
from millstream_server.coordinator.groups.state.committed_offsets import (
    LogBounds,
    OffsetCommit,
    Ranges,
    after_reset,
    union,
)
from millstream_server.coordinator.groups.state.consumer_protocol import may_be_reading
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import (
    CommittedOffset,
    CurrentAssignmentRecord,
    MemberMetadata,
    Partition,
    PartitionReset,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import Moment


class ResetRequest(Struct, frozen=True):
    """A request to reset one partition."""

    group_id: str
    partition: Partition
    # None only in a preview.
    offset: int | None
    # If set, the committed offset must be ``expected_offset``, where None means that there is none.
    is_conditional: bool = False
    expected_offset: int | None = None
    is_preview: bool = False
    keeps_ranges: bool = False


class ResetReply(Struct, frozen=True):
    """The state of the partition before a reset."""

    committed_offset: int | None
    # The metadata of the members that are fenced, by member id.
    fenced_members: Sequence[tuple[str, MemberMetadata]] = ()
    was_done_before: bool = False
    is_new_group: bool = False
    ranges: Ranges = ()


class PartitionResets:
    """The handler of one shard."""

    def __init__(
        self,
        state: ShardState,
        offsets: OffsetRequests,
        rebalancer: Rebalancer,
        classic: ClassicRebalancer,
    ) -> None:
        self._state = state
        self._offsets = offsets
        self._rebalancer = rebalancer
        self._classic = classic

    def reset(
        self, request: ResetRequest, bounds: LogBounds | None, now: Moment
    ) -> GroupResult[ResetReply]:
        """Replace the committed offset, and fence the members that may be reading the partition.

        Raises ServiceError INVALID_COMMIT_OFFSET, UNSTABLE_OFFSET_COMMIT, UNKNOWN_TOPIC or
        THROTTLED.
        """
        group_id, partition = request.group_id, request.partition
        self._offsets.check_group_limit(group_id)
        group = self._state.group(group_id) or ConsumerGroup(group_id)
        known = group.committed_offsets.get(partition)
        former_offset = _offset_of(known)
        if request.is_conditional and request.expected_offset != former_offset:
            if _is_retry(request, known):
                reply = ResetReply(request.expected_offset, was_done_before=True)
                return GroupResult(reply, OWNERSHIP_PROOF)
            raise _changed(request.expected_offset, former_offset)
        readers = self._readers(group, partition)
        ranges = () if known is None else known.ranges
        reply = ResetReply(former_offset, readers, is_new_group=group.is_gone, ranges=ranges)
        if request.offset is None:
            return GroupResult(reply, OWNERSHIP_PROOF)
        self._offsets.check_partition(group_id, partition)
        commit = OffsetCommit(*partition, request.offset)
        committed = replace(
            after_reset(known, commit, bounds, self._offsets.limits, now.wall_ms),
            reset=PartitionReset(former_offset, request.offset),
        )
        if request.keeps_ranges:
            offset, kept = union(request.offset, (), 0, ranges, 0)
            committed = replace(committed, offset=offset, ranges=kept)
        if request.is_preview:
            return GroupResult(reply, OWNERSHIP_PROOF)
        if request.offset > (former_offset or 0):
            _check_pending(group, partition, committed)

        changes = GroupResultBuilder(self._state)
        store_offset(group_id, partition, known, committed, changes)
        discard_pending(group, partition, changes)
        self._fence(group, [member_id for member_id, _ in readers], partition, changes, now)
        return changes.result(reply)

    def _readers(
        self, group: ConsumerGroup, partition: Partition
    ) -> list[tuple[str, MemberMetadata]]:
        """Return the members that may have a position in the partition."""
        owner = group.owners.get(partition)
        if owner is not None and not group.current(owner).away:
            return [(owner, group.members[owner])]
        return [
            (member_id, member.metadata)
            for member_id, member in sorted(group.classic_members.items())
            if may_be_reading(group, member_id, partition, self._rebalancer.topics)
        ]

    def _fence(
        self,
        group: ConsumerGroup,
        member_ids: Sequence[str],
        partition: Partition,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> None:
        if not member_ids:
            return
        reason = AssignmentReason.PARTITION_RESET
        if group.classic_members:
            self._classic.remove(group, member_ids, reason, changes, now)
            return
        (owner,) = member_ids
        self._rebalancer.request(group, reason, changes, now, member=(owner, group.members[owner]))
        current = group.current(owner)
        fenced = replace(current, fenced=current.fenced | {partition})
        changes.emit(CurrentAssignmentRecord(group.group_id, owner, fenced))
        # Without the usual delay, so that the member cannot receive the partition again in its
        # present epoch, in which its late commits would be valid.
        self._rebalancer.make_target(group, changes, now)


def _offset_of(known: CommittedOffset | None) -> int | None:
    """A negative offset, which Kafka's clients can commit, is no position in the log."""
    return None if known is None or known.offset < 0 else known.offset


def _is_retry(request: ResetRequest, known: CommittedOffset | None) -> bool:
    """Return True if the offset's generation began with the requested reset."""
    if known is None or request.offset is None:
        return False
    return known.reset == PartitionReset(request.expected_offset, request.offset)


def _changed(expected_offset: int | None, offset: int | None) -> ServiceError:
    before, after = ("none" if each is None else each for each in (expected_offset, offset))
    return ServiceError(
        Reason.INVALID_COMMIT_OFFSET,
        f"the committed offset has changed from {before} to {after} since the preview, so it was "
        "not moved; check a new preview",
    )


def _check_pending(group: ConsumerGroup, partition: Partition, committed: CommittedOffset) -> None:
    """Reject a reset forward that a transaction has overtaken. If that transaction committed
    without its offset, the records after the new offset would be processed twice."""
    pending = group.pending_offsets.of_partition(partition).values()
    if not all(covers(committed, each) for each in pending):
        raise ServiceError(
            Reason.UNSTABLE_OFFSET_COMMIT,
            "an open transaction has a higher offset for this partition; retry after it has ended, "
            "and see `millstream transaction list`",
        )
