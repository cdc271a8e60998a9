"""Groups read partitions that were added to their topics from the start."""

import pytest
from msgspec.structs import replace

from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.record_codec import decode_record, encode_record
from millstream_server.coordinator.groups.state.records import GroupMetadataRecord
from millstream_server.coordinator.groups.state.sessions import GRACE
from tests.fakes.group_world import CONFIG, GROUP, GroupWorld


@pytest.fixture
def world() -> GroupWorld:
    return GroupWorld({"a": 2, "old": 3})


@pytest.fixture(params=[True, False], ids=["committing", "not committing"])
def commits(request, world: GroupWorld) -> bool:
    if request.param:
        commit(world)
    return request.param


def commit(world: GroupWorld) -> None:
    entry = OffsetCommit(world.core.topics.by_name["a"].topic_id, 0, 5)
    world.settle(1)
    result = world.core.offsets.overwrite(GROUP, [entry], world.moment(), by_member=True)
    world.log += map(encode_record, result.records)


def pass_grace_period(world: GroupWorld) -> None:
    world.settle(1)
    due_ms = world.core.sessions.timers.due_ms((GRACE, GROUP, ""))
    assert due_ms > world.now_ms + CONFIG.first_commit_grace_ms / 2
    world.core.sessions.timers.set((GRACE, GROUP, ""), world.now_ms)
    world.settle(2)


def begun(world: GroupWorld, *, provisional: bool = True) -> dict[str, list[int]]:
    """Return, by topic, the partitions in which a member starts at offset 0."""
    names = {topic.topic_id: topic.name for topic in world.core.topics.by_id.values()}
    found: dict[str, list[int]] = {}
    wanted = sorted(world.group.owners)
    result = world.core.offsets.fetch_with_added(GROUP, wanted, provisional=provisional)
    for (topic_id, number), committed in result.reply:
        if committed.offset == 0:
            found.setdefault(names[topic_id], []).append(number)
    return found


def test_partitions_added_while_it_runs(world: GroupWorld, commits: bool) -> None:
    member = world.add(("a",))
    world.settle()
    assert begun(world) == {}
    world.change_topics({"a": 4, "old": 3})
    world.settle()
    assert len(member.using) == 4
    assert begun(world) == {"a": [2, 3]}
    assert begun(world, provisional=False) == ({"a": [2, 3]} if commits else {})
    assert len(world.group.committed_offsets) == (3 if commits else 0)


def test_partitions_added_while_the_group_is_empty(world: GroupWorld, commits: bool) -> None:
    member = world.add(("a",))
    world.settle()
    world.leave(member, temporary=False)
    world.settle()
    world.change_topics({"a": 3, "old": 3})
    world.crash()
    world.add(("a",))
    world.settle()
    assert begun(world) == ({"a": [2]} if commits else {})


@pytest.mark.parametrize("commits_in_time", [True, False])
def test_provisional_offsets_last_only_if_the_group_commits(world, commits_in_time) -> None:
    world.add(("a",))
    world.settle()
    world.change_topics({"a": 3})
    world.settle()
    world.crash()
    world.add(("a",))
    world.settle()
    assert begun(world) == {"a": [2]}
    if commits_in_time:
        commit(world)
        assert begun(world, provisional=False) == {"a": [2]}
    pass_grace_period(world)
    assert begun(world) == ({"a": [2]} if commits_in_time else {})
    assert len(world.group.committed_offsets) == (2 if commits_in_time else 0)
    world.check()


@pytest.mark.parametrize("on_purpose", [True, False])
def test_provisional_offsets_survive_a_crash_of_the_last_member(world, on_purpose) -> None:
    member = world.add(("later",))
    world.settle()
    world.change_topics({"later": 1})
    world.settle()
    if on_purpose:
        world.leave(member, temporary=False)
    else:
        world.break_stream(member)
        world.clients.clear()
    world.settle()
    assert not world.group.members
    world.add(("later",))
    world.settle()
    assert begun(world) == ({} if on_purpose else {"later": [0]})


def test_partitions_added_while_the_shard_has_no_owner(world: GroupWorld, commits: bool) -> None:
    world.add(("a",))
    world.settle()
    world.topic_counts = {"a": 3, "old": 3}
    world.crash()
    world.settle()
    assert begun(world) == {"a": [2]}


def test_a_topic_that_is_created_after_the_subscription(world: GroupWorld, commits: bool) -> None:
    world.serve_one(world.add(("a", "later", "soon")))
    world.change_topics({"a": 2, "old": 3, "soon": 1})  # before the first assignment
    world.settle()
    world.change_topics({"a": 2, "old": 3, "soon": 1, "later": 2})
    world.settle()
    assert begun(world) == {"later": [0, 1], "soon": [0]}


def test_a_topic_older_than_the_subscription_is_left_to_the_consumer(
    world: GroupWorld, commits: bool
) -> None:
    member = world.add(("a",))
    world.settle()
    world.heartbeat(member, ("a", "old"))
    world.settle()
    assert len(member.using) == 5
    assert begun(world) == {}


def test_a_group_stored_by_an_older_version_knows_its_partitions(world: GroupWorld) -> None:
    world.add(("a",))
    world.settle()
    for index, entry in enumerate(world.log):
        record = decode_record(*entry)
        if isinstance(record, GroupMetadataRecord) and record.value is not None:
            before = replace(record, value=replace(record.value, known_topics=()))
            world.log[index] = encode_record(before)
    world.topic_counts = {"a": 3, "old": 3}
    world.crash()
    world.settle()
    assert begun(world) == {"a": [2]}
