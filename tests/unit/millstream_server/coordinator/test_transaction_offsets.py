"""Pending offsets: their outcomes, their fencing, and their order among other changes."""

from random import Random

import pytest

from millstream_server.coordinator.groups.handlers.classic_membership import ClaimedMember
from millstream_server.coordinator.groups.handlers.transaction_offsets import (
    JoinedCommit,
    TransactionDecision,
)
from millstream_server.coordinator.groups.state.committed_offsets import LogBounds, OffsetCommit
from millstream_server.coordinator.groups.state.topics import TopicInfo
from tests.fakes.classic_shard import ClassicShard, sender
from tests.fakes.group_shard import JOBS, LOGS, refused
from tests.fakes.polling_member import Member, settle

FIRST = (LOGS.topic_id, 0)
NOBODY = ClaimedMember("g", "", -1)
both_protocols = pytest.mark.parametrize("kafka", [True, False], ids=["kafka", "grpc"])


class Shard(ClassicShard):
    def add(self, offset, *, kafka=True, producer=1, number=1, by=NOBODY, at=(FIRST,), bounds=None):
        """Add an offset to a transaction, and return the reason for each rejected partition."""
        handlers, commits = self.core.transactions, [OffsetCommit(*one, offset) for one in at]
        with handlers.watching("g", producer) as watch:
            joined = JoinedCommit(watch, number)
            if kafka:
                result = handlers.overwrite(joined, by, commits, self.now)
            else:
                result = handlers.commit(
                    joined, by.member_id, by.generation, commits, bounds or {}, self.now
                )
        return [error.reason for error in self.store(result) if error]

    def end(self, committed=True, *, producer=1, number=1):
        self.store(
            self.core.transactions.end(
                "g", TransactionDecision(producer, number, committed), self.now
            )
        )

    def change(self, how, offset):
        offsets, commits = self.core.offsets, [OffsetCommit(*FIRST, offset)]
        if how == "overwrite":
            return self.store(offsets.overwrite("g", commits, self.now, by_member=False))
        return self.store(getattr(offsets, how)("g", commits, {}, self.now))

    def committed(self, partition=FIRST):
        found = self.store(self.core.offsets.fetch("g", [partition]))
        return found[0][1].offset if found else None

    @property
    def unstable(self):
        return self.core.transactions.unstable("g", None)


@pytest.fixture
def shard():
    shard = Shard()
    yield shard
    shard.compact()


@both_protocols
@pytest.mark.parametrize(("commits", "expected"), [(True, 7), (False, 3)])
def test_an_offset_is_pending_until_the_outcome_even_after_a_failover(
    shard, kafka, commits, expected
):
    shard.change("commit", 3)
    assert shard.add(7, kafka=kafka) == []
    shard.compact()
    shard.take_over()
    assert (shard.committed(), shard.unstable) == (3, {FIRST})
    shard.end(commits)
    assert (shard.committed(), shard.unstable) == (expected, set())


def test_an_aborted_transaction_leaves_no_group_behind(shard):
    shard.add(7)
    shard.end(False)
    assert shard.group is None


def test_a_late_outcome_does_not_end_the_next_transaction(shard):
    shard.add(7)
    shard.end()
    shard.add(9, number=2)
    shard.end()
    shard.end(producer=2, number=2)
    assert (shard.committed(), shard.unstable) == (7, {FIRST})


def test_an_offset_whose_outcome_was_lost_is_discarded_by_the_next_outcome(shard):
    shard.add(7)
    shard.end(number=2)
    assert (shard.committed(), shard.unstable) == (None, set())


def test_an_outcome_without_offsets_still_proves_ownership_with_a_write(shard):
    assert shard.core.transactions.end("g", TransactionDecision(1, 1, True), shard.now).records


@pytest.mark.parametrize(
    ("commits", "reason"), [(False, "TRANSACTION_ABORTED"), (True, "INVALID_TRANSACTION_STATE")]
)
def test_a_commit_that_its_outcome_overtakes_stores_nothing(shard, commits, reason):
    handlers, offsets = shard.core.transactions, [OffsetCommit(*FIRST, 7)]
    with handlers.watching("g", 1) as watch:
        shard.end(commits, number=2)
        shard.end(number=1)
        with refused(reason):
            handlers.overwrite(JoinedCommit(watch, 2), NOBODY, offsets, shard.now)
        # Only the epoch of an SDK's producer proves that the next transaction was meant.
        with refused("THROTTLED"):
            handlers.overwrite(JoinedCommit(watch, 3), NOBODY, offsets, shard.now)
        assert not shard.unstable
        shard.store(handlers.commit(JoinedCommit(watch, 3), "", 0, offsets, {}, shard.now))
    assert shard.unstable


def test_a_commit_is_retried_if_the_shard_was_reloaded_during_its_join(shard):
    with shard.core.transactions.watching("g", 1) as watch:
        shard.take_over()
        with refused("THROTTLED"):
            shard.core.transactions.overwrite(JoinedCommit(watch, 1), NOBODY, [], shard.now)


@both_protocols
def test_an_outcome_is_completed_after_a_crash_at_any_of_its_records(shard, kafka):
    partitions = [(LOGS.topic_id, number) for number in range(3)]
    shard.add(5, kafka=kafka, producer=2, at=partitions)
    shard.add(7, kafka=kafka, at=partitions)
    before = len(shard.log)
    shard.end()
    whole = list(shard.log)
    for length in range(before, len(whole) + 1):
        shard.log = whole[:length]
        shard.take_over()
        shard.end(producer=2)
        shard.end()
        assert ([*map(shard.committed, partitions)], shard.unstable) == ([7, 7, 7], set())


@both_protocols
@pytest.mark.parametrize(
    ("how", "offset", "expected"),
    [("overwrite", 5, 5), ("reset", 5, 5), ("commit", 5, 7), ("commit", 9, 9)],
)
def test_a_newer_change_wins_unless_it_only_advances_the_offset(
    shard, kafka, how, offset, expected
):
    shard.add(7, kafka=kafka)
    shard.change(how, offset)
    shard.compact()
    shard.take_over()
    shard.end()
    assert shard.committed() == expected


def test_a_preview_of_a_reset_keeps_pending_offsets(shard):
    shard.add(7)
    shard.change("preview_reset", 5)
    assert shard.unstable


@pytest.mark.parametrize("order", [(1, 2), (2, 1)])
@pytest.mark.parametrize(("kafka", "expected"), [(True, 5), (False, 7)])
def test_the_order_of_two_outcomes_does_not_matter(shard, order, kafka, expected):
    shard.add(7, kafka=kafka, producer=2)
    shard.add(5, kafka=kafka, producer=1)
    shard.compact()
    shard.take_over()
    for producer in order:
        shard.end(producer=producer)
    assert shard.committed() == expected


def test_a_grpc_transaction_never_moves_an_offset_back(shard):
    shard.change("commit", 5)
    assert shard.add(4, kafka=False) == ["INVALID_COMMIT_OFFSET"]
    assert shard.add(11, kafka=False, bounds={FIRST: LogBounds(0, 10)}) == ["INVALID_COMMIT_OFFSET"]
    assert shard.add(9, kafka=False) == shard.add(8, kafka=False) == []
    shard.end()
    assert shard.committed() == 9


def test_a_grpc_transaction_replaces_an_offset_beyond_the_log_end(shard):
    shard.change("overwrite", 1000)
    shard.core.offsets.note_beyond_end("g", FIRST, shard.group.committed_offsets[FIRST])
    assert shard.add(4, kafka=False) == []
    shard.take_over()
    shard.end()
    assert (shard.committed(), shard.group.committed_offsets[FIRST].generation) == (4, 0)


def test_a_kafka_transaction_that_moves_an_offset_back_counts_as_a_reset(shard):
    shard.change("commit", 5)
    shard.add(4)
    shard.end()
    assert (shard.committed(), shard.group.committed_offsets[FIRST].generation) == (4, 1)


@pytest.mark.parametrize(
    "delete",
    [
        lambda core: core.groups.delete("g"),
        lambda core: core.offsets.delete("g", [FIRST]),
        lambda core: core.kafka.delete_offsets("g", [("logs", 0)]),
        lambda core: core.offsets.topics_removed([LOGS.topic_id]),
    ],
)
def test_an_outcome_does_not_restore_a_deleted_offset(shard, delete):
    shard.add(7)
    shard.store(delete(shard.core))
    assert shard.group is None
    shard.end()
    assert shard.group is None


def test_an_offset_does_not_expire_while_a_transaction_holds_it(shard):
    retention_ms = shard.config.offsets_retention_minutes * 60_000
    shard.core.expiry.log_starts = {FIRST: 8}
    shard.change("commit", 3)
    shard.add(7)
    shard.stall(2 * retention_ms)
    assert (shard.committed(), shard.unstable) == (3, {FIRST})
    shard.end()
    shard.stall(retention_ms - 1)
    assert shard.committed() == 7
    shard.stall(retention_ms)
    assert shard.group is None


def test_a_pending_offset_moves_back_when_its_log_is_truncated(shard):
    shard.add(7)
    shard.store(shard.core.offsets.logs_truncated({FIRST: LogBounds(0, 4, 1)}, shard.now))
    shard.end()
    assert shard.committed() == 4


def test_the_numbers_of_pending_offsets_and_of_their_groups_are_limited():
    shard = Shard(offsets_per_group_max=2, groups_per_shard_max=1)
    assert [shard.add(7, producer=one) for one in (1, 2, 3, 2)] == [[], [], ["THROTTLED"], []]
    shard.end(False)
    assert shard.add(7, producer=3) == []
    with shard.core.transactions.watching("h", 1) as watch, refused("THROTTLED"):
        shard.core.transactions.commit(JoinedCommit(watch, 1), "", 0, [], {}, shard.now)


def test_a_stable_fetch_reports_only_the_partitions_with_pending_offsets(shard):
    shard.add(3, at=[FIRST, (LOGS.topic_id, 1)])
    shard.end()
    shard.add(7, number=2, at=[FIRST, (JOBS.topic_id, 0)])

    def fetch(wanted, stable=True):
        found = shard.core.kafka.fetch_offsets("g", wanted, require_stable=stable).reply
        return {name: one and one.offset for name, one in found.items()}

    assert fetch(None) == {("logs", 0): None, ("logs", 1): 3, ("jobs", 0): None}
    assert fetch([("logs", 1)]) == {("logs", 1): 3}
    assert fetch(None, stable=False) == {("logs", 0): 3, ("logs", 1): 3}


def test_a_pending_offset_counts_as_a_commit_when_partitions_are_added(shard):
    (member,) = settle(shard, Member(shard, "a"))
    shard.add(7)
    shard.change_topics(TopicInfo(LOGS.topic_id, "logs", 5))
    settle(shard, member)
    assert shard.committed((LOGS.topic_id, 4)) == 0


def test_a_classic_member_needs_the_current_generation_and_its_instance_id(shard):
    (member,) = shard.gathered("i")
    assert shard.add(7, by=sender(member, "i")) == []  # Kafka accepts this before SyncGroup too.
    assert shard.add(7, by=NOBODY) == []
    for reason, claimed in {
        "ILLEGAL_GENERATION": ClaimedMember("g", member.member_id, member.generation + 1),
        "UNKNOWN_MEMBER": ClaimedMember("g", "other", member.generation),
        "FENCED_INSTANCE": ClaimedMember("g", "other", member.generation, "i"),
    }.items():
        with refused(reason):
            shard.add(7, by=claimed)


@both_protocols
def test_a_member_may_use_any_epoch_since_it_received_a_partition(shard, kafka):
    (one,) = settle(shard, Member(shard, "a"))
    first = ClaimedMember("g", "a", one.epoch)
    _, other = settle(shard, one, Member(shard, "b"))
    second, kept, moved = ClaimedMember("g", "a", one.epoch), one.using, other.using
    for stale in (first, second):
        with refused("FENCED_MEMBER_EPOCH"):
            shard.add(7, kafka=kafka, by=stale, at=moved)
    other.leave()
    settle(shard, one)
    shard.compact()
    shard.take_over()
    assert shard.add(7, kafka=kafka, by=first, at=kept) == []
    assert shard.add(7, kafka=kafka, by=second, at=kept) == []
    assert shard.add(7, kafka=kafka, by=ClaimedMember("g", "a", one.epoch), at=kept | moved) == []
    for stale in (first, second, ClaimedMember("g", "a", one.epoch + 1)):
        with refused("FENCED_MEMBER_EPOCH"):
            shard.add(7, kafka=kafka, by=stale, at=moved)
    with refused("UNKNOWN_MEMBER"):
        shard.add(7, kafka=kafka, by=ClaimedMember("g", "b", other.epoch), at=moved)


def test_only_a_kafka_member_may_commit_for_a_partition_that_no_member_owns(shard):
    (member,) = settle(shard, Member(shard, "a"))
    claimed, elsewhere = ClaimedMember("g", "a", member.epoch), [(JOBS.topic_id, 0)]
    assert shard.add(7, by=claimed, at=elsewhere) == []
    with refused("FENCED_MEMBER_EPOCH"):
        shard.add(7, kafka=False, by=claimed, at=elsewhere)


def test_a_static_member_is_fenced_once_it_has_left(shard):
    (member,) = settle(shard, Member(shard, "a", "i"))
    claimed = ClaimedMember("g", "a", member.epoch, "i")
    member.leave(temporary=True)
    with refused("UNKNOWN_MEMBER"):
        shard.add(7, by=claimed)
    settle(shard, Member(shard, "b", "i"))
    with refused("FENCED_INSTANCE"):
        shard.add(7, by=claimed)


@pytest.mark.parametrize("seed", range(20))
def test_the_last_kafka_offset_that_was_not_aborted_wins_in_a_random_history(shard, seed):
    random, numbers = Random(seed), dict.fromkeys((1, 2, 3), 1)
    # The offsets in the order of their requests, each with its producer while it is pending.
    written = []
    for offset in range(100):
        producer, action = random.choice([*numbers]), random.randrange(6)
        if action < 2:
            shard.add(offset, producer=producer, number=numbers[producer])
            written = [*(one for one in written if one[1] != producer), (offset, producer)]
        elif action < 4:
            shard.end(commits := action == 2, producer=producer, number=numbers[producer])
            numbers[producer] += 1
            written = [
                (one, None if by == producer else by)
                for one, by in written
                if commits or by != producer
            ]
        elif action == 4:
            shard.change("overwrite", offset)
            written.append((offset, None))
        else:
            shard.compact()
            shard.take_over()
        assert shard.committed() == [None, *(one for one, by in written if by is None)][-1]
