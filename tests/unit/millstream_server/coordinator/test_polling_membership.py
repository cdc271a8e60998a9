"""Members that poll for their assignment, in example scenarios and in random runs."""

from random import Random

import pytest
from msgspec.structs import replace

from millstream_server.coordinator.groups.handlers.classic_membership import ClaimedMember
from tests.fakes.group_rules import check_group
from tests.fakes.group_shard import JOBS, LOGS, REBALANCE_MS, StoredShard, refused
from tests.fakes.polling_member import Member, settle


@pytest.fixture
def shard():
    return StoredShard()


def test_only_large_groups_gather_their_joins(shard):
    members = [Member(shard, str(number)) for number in range(40)]
    assert [one.poll().member_epoch for one in members] == [*range(1, 33), *[0] * 8]
    shard.wait(50)
    assert {one.poll().member_epoch for one in members[32:]} == {33}


def test_a_large_group_gathers_new_topics_but_does_not_delay_a_member_that_leaves(shard):
    large = replace(LOGS, partition_count=600)
    shard.change_topics(large)
    stays, goes = Member(shard, "a"), Member(shard, "b")
    stays.topics = ("logs", "jobs")
    settle(shard, stays, goes)
    epoch = shard.group.target_epoch
    for count in range(1, 7):
        assert shard.group.target_epoch == epoch
        shard.change_topics(large, replace(JOBS, partition_count=count))
        shard.wait(100)
    assert shard.group.target_epoch == epoch + 1
    shard.change_topics(large)
    goes.leave()
    shard.wait(50)
    assert shard.group.target_epoch == epoch + 2


def test_a_stable_member_is_told_nothing_and_stays_after_a_take_over(shard):
    (member,) = settle(shard, Member(shard, "a"))
    stored = len(shard.log)
    shard.take_over()
    reply = member.poll()
    assert (reply.member_epoch, reply.assigned, reply.heartbeat_interval_ms) == (1, None, 500)
    assert len(shard.log) == stored


def test_partitions_that_a_member_is_about_to_take_go_to_nobody_else(shard):
    slow, other = Member(shard, "a"), Member(shard, "b")
    slow.poll()
    for _ in range(4):
        shard.wait(50)
        slow.poll()
        reply = other.poll()
    assert (len(slow.told), len(other.told), reply.heartbeat_interval_ms) == (4, 0, 100)
    settle(shard, slow, other)
    assert len(slow.using) == len(other.using) == 2


def test_nor_do_they_if_it_subscribes_to_something_else_meanwhile(shard):
    slow, other = Member(shard, "a"), Member(shard, "b")
    slow.poll()
    slow.topics = ("jobs",)
    for _ in range(6):
        shard.wait(50)
        slow.poll()
        other.poll()
    assert not other.told
    settle(shard, slow, other)
    assert len(other.using) == 4


def test_a_member_that_releases_too_late_can_begin_again_at_once(shard):
    (slow,) = settle(shard, Member(shard, "a"))
    other = Member(shard, "b")
    other.poll()
    shard.wait(50)
    slow.poll()
    shard.wait(REBALANCE_MS)
    with refused("UNKNOWN_MEMBER"):
        slow.poll()
    assert not other.poll().assigned
    slow.reset()
    settle(shard, slow, other)


def test_a_static_member_is_replaced_after_it_left_without_a_rebalance(shard):
    old, _ = settle(shard, Member(shard, "a", "x"), Member(shard, "b"))
    new = Member(shard, "c", "x")
    with refused("UNRELEASED_INSTANCE"):
        new.poll()
    old.leave(temporary=True)
    with refused("FENCED_MEMBER_EPOCH"):
        old.poll()
    new.poll()
    assert (new.epoch, new.told) == (old.epoch, old.using)
    with refused("FENCED_INSTANCE"):
        old.poll()


def commit(shard, member_id, epoch, partitions):
    offsets = {("logs", number): (7, None, "") for _, number in partitions}
    sender = ClaimedMember("g", member_id, epoch)
    errors = shard.store(shard.core.kafka.commit_offsets(sender, offsets, shard.now))
    assert errors == dict.fromkeys(offsets)


@pytest.mark.parametrize("fails_over", [False, True])
def test_an_older_epoch_commits_only_the_partitions_that_were_owned_since(shard, fails_over):
    stays, goes = settle(shard, Member(shard, "a"), Member(shard, "b"))
    epoch, kept = stays.epoch, stays.using
    goes.leave()
    settle(shard, stays)
    if fails_over:
        shard.take_over()
    assert stays.epoch > epoch
    commit(shard, "a", epoch, kept)
    for wrong_epoch, partitions in ((epoch, stays.using), (stays.epoch + 1, kept), (-1, kept)):
        with refused("STALE_MEMBER_EPOCH"):
            commit(shard, "a", wrong_epoch, partitions)
    assert shard.group.committed_offsets.keys() == kept


def test_an_older_epoch_cannot_commit_a_partition_that_another_member_had_meanwhile(shard):
    (first,) = settle(shard, Member(shard, "a"))
    epoch = first.epoch
    _, visitor = settle(shard, first, Member(shard, "b"))
    with refused("STALE_MEMBER_EPOCH"):
        commit(shard, "a", epoch, visitor.using)
    visitor.leave()
    settle(shard, first)
    with refused("STALE_MEMBER_EPOCH"):
        commit(shard, "a", epoch, visitor.using)
    commit(shard, "a", epoch, first.using - visitor.using)


def test_the_current_epoch_commits_any_partition_until_the_member_leaves(shard):
    member, other = settle(shard, Member(shard, "a", "x"), Member(shard, "b"))
    commit(shard, "a", member.epoch, other.using)
    member.leave(temporary=True)
    with refused("STALE_MEMBER_EPOCH"):
        commit(shard, "a", member.epoch, member.using)


@pytest.mark.parametrize("seed", range(60))
def test_no_partition_is_used_twice_and_nobody_is_fenced(shard, seed):
    random = Random(seed)
    members = [Member(shard, name, name * (name < "c"), rebalance_ms=45_000) for name in "abcd"]
    settle(shard, *members)
    for step in range(600):
        member, luck = random.choice(members), random.random()
        if luck < 0.55:
            member.poll(lost=luck < 0.1)
        elif luck < 0.8:
            member.reconcile()
        elif luck < 0.92:
            shard.wait(30)
        elif luck < 0.95:
            member.topics = random.choice([(), ("logs",), ("jobs",), ("jobs", "logs")])
        elif luck < 0.97:
            if member.epoch and luck < 0.965:
                member.leave(temporary=luck < 0.96)
                member.member_id += "'"
            member.reset()
        elif luck < 0.98:
            shard.change_topics(LOGS, replace(JOBS, topic_id=step.to_bytes(16, "big")))
        else:
            shard.compact()
            shard.take_over()
            for one in members:
                one.reported = None
        used = [partition for one in members for partition in one.using]
        assert len(used) == len(set(used))
        check_group(shard.group, shard.topics)
    settle(shard, *members)
    assert all(one.using == shard.group.target(one.member_id) for one in members)
