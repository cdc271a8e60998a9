"""Example scenarios for classic groups."""

import pytest

from millstream_server.coordinator.groups.handlers.membership import JoinRequest
from millstream_server.coordinator.groups.state.changes import AssignmentReason
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.consumer_protocol import (
    encode_assignment,
    encode_subscription,
)
from millstream_server.coordinator.groups.state.group import GroupState
from millstream_server.coordinator.groups.state.records import (
    GroupMetadata,
    GroupMetadataRecord,
    MemberMetadata,
)
from tests.fakes.classic_shard import SUBSCRIPTION, ClassicShard, sender
from tests.fakes.group_shard import JOBS, LOGS, REBALANCE_MS, SESSION_MS, refused

ORDINARY = JoinRequest(
    "g", "m", 0, MemberMetadata(topics=("logs",), assignor="range", session_timeout_ms=SESSION_MS)
)


@pytest.fixture
def shard():
    made = ClassicShard()
    yield made
    made.compact()


def commit(shard, *topics):
    commits = [OffsetCommit(topic.topic_id, 0, 7) for topic in topics]
    shard.store(shard.core.offsets.overwrite("g", commits, shard.now, by_member=True))


def test_members_that_start_together_share_the_first_generation(shard):
    leader, other = shard.gathered("", "")
    assert (leader.generation, other.generation, other.leader_id) == (1, 1, leader.member_id)
    assert leader.members == [(one.member_id, "", SUBSCRIPTION) for one in (leader, other)]
    assert not other.members
    waiting = shard.sync(other)
    assert waiting not in shard.answers
    own = shard.sync(leader, {other.member_id: b"all", "stranger": b"none"})
    assert [shard.answers[one].assignment for one in (waiting, own)] == [b"all", b""]
    assert (shard.observer.started, shard.observer.durations_ms) == (1, [100])


def test_ids_that_are_given_out_store_nothing_and_are_limited():
    shard = ClassicShard(pending_members_per_shard_max=2)
    oldest, gone, kept = (shard.answers[shard.join(two_steps=True)].member_id for _ in range(3))
    shard.leave(gone)
    assert not shard.log
    for member_id in (oldest, gone):
        with refused("UNKNOWN_MEMBER"):
            shard.join(member_id)
    first = shard.join(kept)
    shard.join(kept)
    assert shard.answers[first].reason == "REBALANCE_IN_PROGRESS"
    assert list(shard.group.classic_members) == [kept]


def test_a_member_commits_until_the_next_generation_begins(shard):
    (old,) = shard.stable("")
    shard.join()
    assert shard.must_join(old)
    shard.core.classic.check_commit(sender(old), shard.now)
    new = shard.answers[shard.join(old.member_id)]
    with refused("ILLEGAL_GENERATION"):
        shard.core.classic.check_commit(sender(old), shard.now)
    with refused("REBALANCE_IN_PROGRESS"):
        shard.core.classic.check_commit(sender(new), shard.now)


def test_a_join_rebalances_only_if_it_changes_something_or_is_the_leaders(shard):
    leader, other = shard.stable("", "")
    assert shard.answers[shard.join(other.member_id)] == other
    shard.join(other.member_id, data=b"has released partitions")
    leader = shard.answers[shard.join(leader.member_id)]
    assert leader.generation == 2
    shard.sync(leader)
    shard.join(leader.member_id)
    assert shard.group.state is GroupState.ASSIGNING


def test_only_static_members_stay_when_the_time_to_join_is_up(shard):
    dynamic, static = shard.stable("", "a")
    ticket = shard.join()
    shard.wait_with_heartbeats(REBALANCE_MS, dynamic, static)
    new = shard.answers[ticket]
    assert {one[0] for one in new.members} == {new.member_id, static.member_id}


def test_a_leader_that_never_assigns_is_removed_also_by_the_next_coordinator(shard):
    leader, other = shard.gathered("", "")
    shard.take_over()
    ticket = shard.sync(other)
    shard.wait_with_heartbeats(REBALANCE_MS, leader)
    assert shard.answers[ticket].reason == "REBALANCE_IN_PROGRESS"
    assert list(shard.group.classic_members) == [other.member_id]


def test_a_take_over_keeps_generation_and_assignments_and_gives_a_full_session(shard):
    heard, _ = shard.stable("", "")
    shard.wait(SESSION_MS - 1)
    shard.compact()
    shard.take_over()
    shard.wait(SESSION_MS - 1)
    assert shard.answers[shard.sync(heard)].assignment == heard.member_id.encode()
    shard.wait(1)
    assert shard.must_join(heard)
    assert list(shard.group.classic_members) == [heard.member_id]


def test_a_stalled_coordinator_removes_nobody(shard):
    (member,) = shard.stable("")
    shard.stall(5 * SESSION_MS)
    assert not shard.must_join(member)


@pytest.mark.parametrize("can_skip", [True, False])
def test_a_restarted_static_leader_keeps_its_assignment_and_does_not_assign(shard, can_skip):
    old, other = shard.stable("a", "b")
    new = shard.answers[shard.join("", "a", can_skip=can_skip)]
    assert new.skip_assignment == (new.leader_id == new.member_id) == can_skip
    assert shard.answers[shard.sync(new)].assignment == old.member_id.encode()
    assert not shard.must_join(other)
    with refused("FENCED_INSTANCE"):
        shard.must_join(old, "a")


def test_a_static_member_that_restarts_with_other_topics_rebalances(shard):
    other, _ = shard.stable("a", "b")
    shard.join("", "b", data=encode_subscription(["jobs"]))
    assert shard.must_join(other)


def test_the_shared_protocol_that_most_prefer_is_chosen(shard):
    tickets = [shard.join(names=names) for names in ("xab", "ba", "xba")]
    for wrong in ({"names": "x"}, {"names": "a", "kind": "connect"}):
        with refused("INCONSISTENT_GROUP_PROTOCOL"):
            shard.join(**wrong)
    shard.wait(100)
    assert {shard.answers[one].protocol for one in tickets} == {"b"}
    with refused("INCONSISTENT_GROUP_PROTOCOL"):
        shard.sync(shard.answers[tickets[0]], protocol="a")


@pytest.mark.parametrize(
    ("limit", "reason"),
    [
        ("record_bytes_max", "REQUEST_TOO_LARGE"),
        ("classic_bytes_per_group_max", "GROUP_FULL"),
        ("classic_bytes_per_shard_max", "THROTTLED"),
    ],
)
def test_bytes_are_limited(limit, reason):
    shard = ClassicShard(**{limit: 1_000})
    (leader,) = shard.gathered("")
    with refused(reason):
        shard.join(data=bytes(1_000))
    with refused(reason):
        shard.sync(leader, {leader.member_id: bytes(1_000)})
    shard.compact()


def test_a_full_group_still_takes_a_restarted_member():
    shard = ClassicShard(members_per_group_max=1)
    shard.stable("a")
    with refused("GROUP_FULL"):
        shard.join()
    assert shard.answers[shard.join("", "a")].generation == 1


def test_only_an_empty_group_changes_its_type_and_it_keeps_its_offsets(shard):
    shard.stable("a")
    commit(shard, LOGS)
    with refused("INVALID_REQUEST"):
        shard.core.membership.join(ORDINARY, 1, shard.now)
    with refused("UNKNOWN_GROUP"):
        shard.core.polling.join(ORDINARY, shard.now)
    shard.leave("", "a")
    shard.store(shard.core.polling.join(ORDINARY, shard.now))
    assert shard.group.classic is None
    with refused("INCONSISTENT_GROUP_PROTOCOL"):
        shard.join()
    shard.wait(SESSION_MS)
    (member,) = shard.stable("", kind="connect")
    assert member.generation == 5
    assert shard.group.committed_offsets[LOGS.topic_id, 0].offset == 7


@pytest.mark.parametrize(
    ("options", "kept"), [({}, 1), ({"kind": "connect"}, 2), ({"data": b"unreadable"}, 2)]
)
def test_offsets_that_members_may_use_stay(options, kept):
    shard = ClassicShard(
        offsets_retention_minutes=1, is_offsets_retention_explicit=True, expiry_interval_ms=1_000
    )
    (member,) = shard.stable("", **options)
    commit(shard, LOGS, JOBS)
    with refused("GROUP_NOT_EMPTY"):
        shard.core.groups.delete("g")
    with refused("GROUP_NOT_EMPTY"):
        shard.core.offsets.delete("g", [(LOGS.topic_id, 0)])
    with refused("GROUP_NOT_EMPTY"):
        shard.core.offsets.reset("g", [], {}, shard.now)
    shard.wait_with_heartbeats(70_000, member)
    shard.wait(59_000)
    assert len(shard.group.committed_offsets) == kept
    shard.wait(3_000)
    assert shard.group is None


@pytest.mark.parametrize("rewritten", [None, GroupMetadata(3, 3)])
def test_members_are_dropped_if_an_older_version_deleted_or_reused_their_group(shard, rewritten):
    shard.stable("", "a")
    record = GroupMetadataRecord("g", rewritten)
    shard.log.append(record)
    shard.take_over()
    shard.compact()
    assert shard.log == ([record] if rewritten else [])


def test_a_description_has_topics_partitions_and_history(shard):
    given = encode_assignment({"logs": [1, 99], "deleted": [0]})
    whole, *cut = shard.gathered(*[""] * 30)
    shard.sync(
        whole,
        {whole.member_id: given} | {one.member_id: given[:size] for size, one in enumerate(cut)},
    )
    group = shard.core.groups.describe("g").reply
    assert (group.state, group.assignor) == (GroupState.STABLE, "classic:range")
    assert [one.owned for one in group.members] == [{(LOGS.topic_id, 1)}, *[set()] * 29]
    assert group.members[0].metadata.topics == ("logs",)
    assert {(one.reason, one.group_epoch) for one in group.history} == {
        (AssignmentReason.MEMBER_JOINED, 1)
    }
