"""A classic group rejects requests of any generation but the current one, in every phase."""

import pytest
from msgspec.structs import replace

from tests.fakes.classic_shard import ClassicShard, sender
from tests.fakes.group_shard import SESSION_MS, refused

REQUESTS = {
    "heartbeat": lambda shard, member: shard.must_join(member),
    "sync": lambda shard, member: shard.sync(member, {member.member_id: b"stale"}),
    "commit": lambda shard, member: shard.core.classic.check_commit(sender(member), shard.now),
}


def second_generation(shard, phase):
    (first,) = shard.stable("")
    member = shard.answers[shard.join(first.member_id)]
    assert member.generation == first.generation + 1
    if phase != "syncing":
        shard.sync(member)
    if phase == "joining":
        shard.join()
    return member


@pytest.mark.parametrize("phase", ["joining", "syncing", "settled"])
@pytest.mark.parametrize("name", REQUESTS)
@pytest.mark.parametrize("failover", [False, True])
def test_a_request_of_another_generation_is_rejected(phase, name, failover):
    shard = ClassicShard()
    member = second_generation(shard, phase)
    if failover:
        shard.take_over()
    for generation in (-1, 0, member.generation - 1, member.generation + 1):
        with refused("ILLEGAL_GENERATION"):
            REQUESTS[name](shard, replace(member, generation=generation))


def test_a_heartbeat_of_an_old_generation_does_not_renew_the_session():
    shard = ClassicShard()
    member = second_generation(shard, "settled")
    shard.wait(SESSION_MS - 1)
    with refused("ILLEGAL_GENERATION"):
        shard.must_join(replace(member, generation=member.generation - 1))
    shard.wait(1)
    with refused("UNKNOWN_MEMBER"):
        shard.must_join(member)


@pytest.mark.parametrize("name", REQUESTS)
def test_a_removed_member_is_rejected_even_with_the_current_generation(name):
    shard = ClassicShard()
    staying, removed = shard.stable("", "")
    shard.leave(removed.member_id)
    current = shard.answers[shard.join(staying.member_id)]
    shard.sync(current)
    with refused("UNKNOWN_MEMBER"):
        REQUESTS[name](shard, replace(removed, generation=current.generation))


def test_a_replaced_static_member_cannot_commit_in_the_same_generation():
    shard = ClassicShard()
    (old,) = shard.stable("a")
    assert shard.answers[shard.join("", "a")].generation == old.generation
    with refused("FENCED_INSTANCE"):
        shard.core.classic.check_commit(sender(old, "a"), shard.now)


def test_a_member_that_the_leader_leaves_out_loses_its_previous_assignment():
    shard = ClassicShard()
    tickets = [shard.join(one.member_id) for one in shard.stable("", "")]
    leader, other = (shard.answers[ticket] for ticket in tickets)
    waiting = shard.sync(other)
    assert waiting not in shard.answers
    shard.sync(leader, {leader.member_id: b"everything"})
    assert shard.answers[waiting].assignment == b""


def test_a_generation_is_not_used_again_after_the_group_was_empty():
    shard = ClassicShard()
    (old,) = shard.stable("")
    shard.leave(old.member_id)
    shard.take_over()
    (new,) = shard.stable("")
    assert new.generation > old.generation


@pytest.mark.parametrize("request_name", ["join", "sync", "restart"])
def test_a_session_runs_only_from_the_response_that_a_slow_write_has_delayed(
    request_name, monkeypatch
):
    shard = ClassicShard()
    (member,) = shard.gathered("a") if request_name == "sync" else shard.stable("a")
    unstored = []
    with monkeypatch.context() as patch:
        patch.setattr(shard, "store", unstored.append)
        if request_name == "sync":
            shard.sync(member)
        else:
            shard.join(member.member_id if request_name == "join" else "", "a")
    shard.wait(SESSION_MS + 1)
    shard.store(*unstored)
    shard.wait(SESSION_MS - 1)
    assert shard.group.member_count == 1
    shard.wait(1)
    assert shard.group.member_count == 0
