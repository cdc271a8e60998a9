"""After a failover, the timeouts of members begin again, and the retention of offsets continues."""

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.sessions import GRACE, RELEASE
from millstream_server.coordinator.groups.state.topics import TopicInfo
from millstream_server.coordinator.shards.state_machine import Moment
from tests.fakes.classic_shard import ClassicShard
from tests.fakes.group_shard import LOGS, REBALANCE_MS, SESSION_MS
from tests.fakes.polling_member import Member, settle

RETENTION_MS = 60_000


@pytest.fixture(params=[-(10**7), 10**7], ids=["behind", "ahead"])
def fail_over(request):
    """Move a shard to a node whose monotonic clock has another origin."""

    def move(shard):
        shard.now = Moment(shard.now.monotonic_ms + request.param, Timeline(shard.now.wall_ms))
        shard.take_over()

    return move


def assert_lasts(shard, duration_ms, holds):
    shard.wait(duration_ms - 1)
    assert holds()
    shard.wait(1)
    assert shard.group is None or not holds()


def commit(shard):
    offsets = [OffsetCommit(LOGS.topic_id, 0, 5)]
    shard.store(shard.core.offsets.overwrite("g", offsets, shard.now, by_member=False))


def test_a_silent_member_gets_one_whole_session(fail_over):
    shard = ClassicShard()
    (member,) = settle(shard, Member(shard, "silent"))
    shard.wait(10_000)
    fail_over(shard)
    assert_lasts(shard, member.metadata.session_timeout_ms, lambda: shard.group.members)


def test_a_silent_classic_member_gets_one_whole_session(fail_over):
    shard = ClassicShard()
    shard.stable("")
    shard.wait(SESSION_MS // 2)
    fail_over(shard)
    assert_lasts(shard, SESSION_MS, lambda: shard.group.classic_members)


@pytest.mark.parametrize("missing", ["JoinGroup", "SyncGroup"])
def test_a_classic_member_that_stalls_a_rebalance_gets_one_rebalance_timeout(fail_over, missing):
    shard = ClassicShard()
    if missing == "JoinGroup":
        stalling, other = shard.stable("", "")
        shard.leave(other.member_id)
    else:
        (stalling,) = shard.gathered("")
    shard.wait_with_heartbeats(1_000, stalling)
    fail_over(shard)
    shard.wait_with_heartbeats(REBALANCE_MS - 500, stalling)
    shard.must_join(stalling)
    assert_lasts(shard, 500, lambda: shard.group.classic_members)


def test_a_member_that_keeps_revoked_partitions_gets_one_rebalance_timeout(fail_over):
    shard = ClassicShard()
    (slow,) = settle(shard, Member(shard, "slow"))
    Member(shard, "new").poll()
    shard.wait(1_000)
    slow.poll()
    shard.wait(1_000)
    fail_over(shard)
    due_ms = shard.core.sessions.timers.due_ms((RELEASE, "g", "slow"))
    assert due_ms == shard.now.monotonic_ms + REBALANCE_MS


def test_a_pending_rebalance_gets_one_rebalance_delay(fail_over):
    shard = ClassicShard(rebalance_delay_ms=100)
    settle(shard, Member(shard, "old"))
    shard.change_topics(TopicInfo(LOGS.topic_id, "logs", 6))
    fail_over(shard)
    assert_lasts(shard, 100, lambda: shard.group.target_epoch < shard.group.group_epoch)


def test_provisional_offsets_get_one_whole_grace_period(fail_over):
    shard = ClassicShard()
    (member,) = settle(shard, Member(shard, "reader"))
    shard.change_topics(TopicInfo(LOGS.topic_id, "logs", 6))
    settle(shard, member)
    fail_over(shard)
    due_ms = shard.core.sessions.timers.due_ms((GRACE, "g", ""))
    assert due_ms == shard.now.monotonic_ms + REBALANCE_MS + shard.config.first_commit_grace_ms


@pytest.mark.parametrize("last_use", ["commit", "classic member", "member"])
def test_the_retention_of_offsets_counts_from_their_last_use(fail_over, last_use):
    shard = ClassicShard(
        offsets_retention_minutes=1, is_offsets_retention_explicit=True, expiry_interval_ms=1_000
    )
    commit(shard)
    shard.wait(10_000)
    if last_use == "commit":
        commit(shard)
    elif last_use == "member":
        settle(shard, Member(shard, "reader"))[0].leave()
    else:
        shard.leave(shard.stable("")[0].member_id)
    for _ in range(2):
        shard.wait(RETENTION_MS // 3)
        fail_over(shard)
    assert_lasts(shard, RETENTION_MS // 3, lambda: shard.group.committed_offsets)
