"""Kafka's group requests are rejected unless they name the current generation or member epoch."""

import pytest
from kio.schema.errors import ErrorCode

from tests.kafka.schemas import versions


@pytest.fixture
def joined(group):
    """The only member, in the second generation of its group."""
    first = group.stable()
    second = group.join(member_id=first.member_id, group_instance_id="only")
    assert second.generation_id == first.generation_id + 1
    assert not group.sync(second).error_code
    return second


def other_generations(current):
    return (0, current - 1, current + 1)


def test_a_commit_of_another_generation_stores_nothing(group, joined):
    assert not group.commit(5, member=(joined.member_id, joined.generation_id))
    for version in versions("offset_commit"):
        for generation in (-1, *other_generations(joined.generation_id)):
            code = group.commit(9, version, member=(joined.member_id, generation))
            assert code is ErrorCode.illegal_generation, (version, generation)
    assert group.committed().committed_offset == 5


@pytest.mark.parametrize("api", ["heartbeat", "sync_group"])
def test_a_heartbeat_or_sync_of_another_generation_is_rejected(group, joined, api):
    for version in versions(api):
        for generation in other_generations(joined.generation_id):
            response = group.ask_as(joined, api, version, generation_id=generation)
            assert response.error_code is ErrorCode.illegal_generation, (version, generation)


def test_a_commit_before_the_generation_has_assignments_stores_nothing(group, joined):
    third = group.join(member_id=joined.member_id, group_instance_id="only")
    code = group.commit(9, member=(third.member_id, third.generation_id))
    assert code is ErrorCode.rebalance_in_progress
    assert group.committed().committed_offset == -1


def test_a_member_that_has_left_cannot_commit_to_the_empty_group(group, joined):
    group.ask("leave_group", 0, group_id=group.id, member_id=joined.member_id)
    for generation in (0, joined.generation_id, joined.generation_id + 1):
        assert group.commit(9, member=(joined.member_id, generation))
    assert group.committed().committed_offset == -1


def test_a_commit_of_another_member_epoch_stores_nothing(group):
    group.poll(0, subscribed_topic_names=["jobs"])
    group.poll(-1)
    member = group.poll(0)
    assert member.member_epoch > 1
    for epoch in other_generations(member.member_epoch):
        assert group.commit(9, member=(member.member_id, epoch)) is ErrorCode.stale_member_epoch
    assert group.committed().committed_offset == -1
