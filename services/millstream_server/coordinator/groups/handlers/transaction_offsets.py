"""Handlers that add offsets to transactions, and that apply the outcomes of those transactions.

A commit first joins its transaction, so that the transaction coordinator will send the outcome to
this shard. That outcome can overtake the response to the join, and is not sent again. A commit
therefore watches for outcomes from before its join until its handler runs.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager

from msgspec import Struct

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.classic_membership import (
    ClaimedMember,
    ClassicMembership,
)
from millstream_server.coordinator.groups.handlers.offset_changes import (
    covers,
    discard_pending,
    store_offset,
)
from millstream_server.coordinator.groups.handlers.offset_requests import (
    OWNERSHIP_PROOF,
    Bounds,
    OffsetRequests,
    Outcomes,
)
from millstream_server.coordinator.groups.handlers.reconciliation import check_owned_since
from millstream_server.coordinator.groups.state.changes import GroupResult, GroupResultBuilder
from millstream_server.coordinator.groups.state.committed_offsets import (
    OffsetCommit,
    after_commit,
    after_overwrite,
    after_reset,
    after_transaction,
    check_range_count,
    combined,
)
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import (
    NO_PARTITIONS,
    CommittedOffset,
    Partition,
    Partitions,
    PendingOffset,
    PendingOffsetRecord,
    PendingRule,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import Moment


class TransactionDecision(Struct, frozen=True):
    """The decision about a transaction."""

    producer_id: int
    number: int
    committed: bool


class DecisionWatch(Struct, eq=False):
    """Collects the outcomes that arrive while a commit joins its transaction."""

    group_id: str
    producer_id: int
    newest: TransactionDecision | None = None


class JoinedCommit(Struct, frozen=True):
    """A commit whose group has joined the transaction with this number."""

    watch: DecisionWatch
    number: int


class TransactionOffsets:
    """The handlers of one shard for offsets in transactions."""

    def __init__(
        self, state: ShardState, classic: ClassicMembership, offsets: OffsetRequests
    ) -> None:
        self._state = state
        self._classic = classic
        self._offsets = offsets
        self._watches: dict[tuple[str, int], list[DecisionWatch]] = {}

    @contextmanager
    def watching(self, group_id: str, producer_id: int) -> Iterator[DecisionWatch]:
        """Watch for the outcomes of a producer's transactions. A commit must join its transaction
        and run its handler within this context."""
        watch, key = DecisionWatch(group_id, producer_id), (group_id, producer_id)
        watches = self._watches.setdefault(key, [])
        watches.append(watch)
        try:
            yield watch
        finally:
            watches.remove(watch)
            if not watches:
                del self._watches[key]

    def commit(
        self,
        joined: JoinedCommit,
        member_id: str,
        member_epoch: int,
        commits: Sequence[OffsetCommit],
        bounds: Bounds,
        now: Moment,
    ) -> GroupResult[Outcomes]:
        """Add offsets by the rules of the gRPC API. ``member_id`` is empty for a consumer that is
        not a member.

        Raises ServiceError UNKNOWN_MEMBER, FENCED_MEMBER_EPOCH, or an error of ``_check_open``.
        """
        self._check_open(joined)
        if member_id:
            sender = ClaimedMember(joined.watch.group_id, member_id, member_epoch)
            _check_owner(self._group_of(sender), sender, _partitions(commits))
        return self._add(joined, commits, bounds, now, overwrites=False)

    def overwrite(
        self,
        joined: JoinedCommit,
        sender: ClaimedMember,
        commits: Sequence[OffsetCommit],
        now: Moment,
    ) -> GroupResult[Outcomes]:
        """Add offsets by Kafka's rules. A sender that claims no membership is always accepted,
        because TxnOffsetCommit has no member id before version 3.

        Raises ServiceError UNKNOWN_MEMBER, FENCED_INSTANCE, ILLEGAL_GENERATION,
        FENCED_MEMBER_EPOCH, or an error of ``_check_open``.
        """
        self._check_open(joined)
        if joined.watch.newest is not None:
            # The client may have retried the request and continued with the same epoch. A slow
            # join then confirms the next transaction, whose offsets this one must not overwrite.
            raise ServiceError(Reason.THROTTLED, "a transaction ended during the request; retry it")
        group = self._state.group(sender.group_id)
        named = sender.member_id or sender.instance_id
        if sender.generation >= 0 or (named and group is not None and group.member_count):
            if group is None or not group.members:
                self._classic.check_generation(sender)
            else:
                partitions = _partitions(commits)
                if sender.generation == group.current(sender.member_id).member_epoch:
                    # Kafka lets a member commit for partitions outside the group's assignment.
                    partitions = frozenset(
                        partition for partition in partitions if partition in group.owners
                    )
                _check_owner(self._group_of(sender), sender, partitions)
        return self._add(joined, commits, {}, now, overwrites=True)

    def end(self, group_id: str, outcome: TransactionDecision, now: Moment) -> GroupResult[None]:
        """Commit or discard the pending offsets of a transaction. A repeated or late outcome
        changes nothing.

        The response always waits for a write. Otherwise a former owner could acknowledge an
        outcome that the current owner never receives.
        """
        for watch in self._watches.get((group_id, outcome.producer_id), ()):
            if watch.newest is None or watch.newest.number < outcome.number:
                watch.newest = outcome
        changes = GroupResultBuilder(self._state)
        if (group := self._state.group(group_id)) is not None:
            held = group.pending_offsets.of_producer(outcome.producer_id)
            for partition, pending in sorted(held.items()):
                # An offset with a lower number remains only if its outcome was lost.
                if pending.transaction_number > outcome.number:
                    continue
                if outcome.committed and pending.transaction_number == outcome.number:
                    _commit_pending(group, partition, pending, changes, now)
                # This record is the last one, so a retry after a crash applies the offset again.
                changes.emit(PendingOffsetRecord(group_id, *partition, outcome.producer_id, None))
        return GroupResult(None, changes.records or OWNERSHIP_PROOF, divisible=True)

    def unstable(self, group_id: str, wanted: Collection[Partition] | None) -> Partitions:
        """Return the wanted partitions that have a pending offset. None stands for all."""
        group = self._state.group(group_id)
        if group is None or not group.pending_offsets:
            return NO_PARTITIONS
        pending = frozenset(group.pending_offsets.partitions)
        return pending if wanted is None else pending.intersection(wanted)

    def _check_open(self, joined: JoinedCommit) -> None:
        """Raise ServiceError TRANSACTION_ABORTED or INVALID_TRANSACTION_STATE if the transaction
        has ended since the join, and THROTTLED if that is unknown or the shard is full."""
        watch = joined.watch
        if watch not in self._watches.get((watch.group_id, watch.producer_id), ()):
            raise ServiceError(
                Reason.THROTTLED, "the group was loaded again during the request; retry it"
            )
        if watch.newest is not None and watch.newest.number >= joined.number:
            aborted = watch.newest.number == joined.number and not watch.newest.committed
            raise ServiceError(
                Reason.TRANSACTION_ABORTED if aborted else Reason.INVALID_TRANSACTION_STATE,
                "the transaction ended before its offsets were stored",
            )
        self._offsets.check_group_limit(watch.group_id)

    def _group_of(self, sender: ClaimedMember) -> ConsumerGroup:
        """Return the group of a member that uses KIP-848's protocol."""
        group, member_id = self._state.group(sender.group_id), sender.member_id
        if group is not None:
            if group.instances.get(sender.instance_id, member_id) != member_id:
                raise ServiceError(
                    Reason.FENCED_INSTANCE,
                    f"instance {sender.instance_id} now belongs to another member",
                )
            if member_id in group.members and not group.current(member_id).away:
                return group
        raise ServiceError(Reason.UNKNOWN_MEMBER, f"member {member_id} is not in the group")

    def _add(
        self,
        joined: JoinedCommit,
        commits: Sequence[OffsetCommit],
        bounds: Bounds,
        now: Moment,
        *,
        overwrites: bool,
    ) -> GroupResult[Outcomes]:
        changes = GroupResultBuilder(self._state)
        outcomes: list[ServiceError | None] = []
        for commit in commits:
            try:
                changes.emit(self._record(joined, commit, bounds, now, overwrites=overwrites))
            except ServiceError as error:
                outcomes.append(error)
            else:
                outcomes.append(None)
        return changes.result(outcomes, divisible=True)

    def _record(
        self,
        joined: JoinedCommit,
        commit: OffsetCommit,
        bounds: Bounds,
        now: Moment,
        *,
        overwrites: bool,
    ) -> PendingOffsetRecord:
        """Validate one offset as a plain commit would. Raises ServiceError."""
        group_id, producer_id = joined.watch.group_id, joined.watch.producer_id
        partition = (commit.topic_id, commit.partition)
        group = self._state.group(group_id) or ConsumerGroup(group_id)
        others = group.pending_offsets.of_partition(partition)
        own = others.get(producer_id)
        if own is None:
            self._offsets.check_offset_limit(group_id, len(group.pending_offsets))
        # The transaction's number keeps a late rewind out of later transactions.
        rewinds = self._offsets.rewinds(group_id, commit)
        change = after_overwrite if overwrites else after_reset if rewinds else after_commit
        position = self._offsets.evaluate(group_id, change, commit, bounds, now)
        known = group.committed_offsets.get(partition)
        if overwrites or position is None:
            rule = PendingRule.OVERWRITE
            position = CommittedOffset(
                commit.offset, commit.leader_epoch, commit.metadata, now.wall_ms
            )
        else:
            goes_back = known is not None and position.offset < known.offset
            rule = PendingRule.REPLACE if goes_back else PendingRule.ADVANCE
            if rewinds:
                rule = PendingRule.OVERWRITE
            if own is not None and own.transaction_number == joined.number:
                position = combined(own.position, position)
                check_range_count(position.ranges, self._offsets.limits)
        sequence = 1 + max((pending.sequence for pending in others.values()), default=0)
        pending = PendingOffset(joined.number, sequence, rule, position)
        return PendingOffsetRecord(group_id, *partition, producer_id, pending)


def _partitions(commits: Sequence[OffsetCommit]) -> Partitions:
    return frozenset((commit.topic_id, commit.partition) for commit in commits)


def _check_owner(group: ConsumerGroup, sender: ClaimedMember, partitions: Partitions) -> None:
    current = group.current(sender.member_id)
    check_owned_since(current, sender.generation, partitions, Reason.FENCED_MEMBER_EPOCH)


def _commit_pending(
    group: ConsumerGroup,
    partition: Partition,
    pending: PendingOffset,
    changes: GroupResultBuilder,
    now: Moment,
) -> None:
    """Make a pending offset the committed offset. It outdates older offsets of other producers."""
    known = group.committed_offsets.get(partition)
    committed = after_transaction(known, pending, now.wall_ms)
    store_offset(group.group_id, partition, known, committed, changes)
    overwrites = pending.rule is PendingRule.OVERWRITE
    discard_pending(
        group,
        partition,
        changes,
        lambda other: (
            other.sequence < pending.sequence and (overwrites or covers(committed, other))
        ),
    )
