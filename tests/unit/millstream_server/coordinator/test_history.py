"""The reasons for a group's rebalances, as its coordinator reports them."""

from millstream_server.coordinator.groups.state.changes import AssignmentReason
from tests.fakes.group_world import CONFIG, GROUP, SESSION_MS, GroupWorld


def told(world: GroupWorld) -> list[tuple[str, str, tuple[str, ...]]]:
    history = world.core.groups.describe(GROUP).reply.history
    return [(change.reason.name, change.member_id, change.topics) for change in history]


def test_the_history_names_members_and_topics() -> None:
    world = GroupWorld({"a": 3, "b": 2})
    one, two = world.add(("a", "b")), world.add(("a",))
    world.settle(4)
    first, second = one.member_id, two.member_id
    joined = [("MEMBER_JOINED", member_id, ()) for member_id in (first, second)]
    assert told(world) == joined
    world.change_topics({"a": 4, "c": 1})
    world.settle(4)
    assert told(world)[2:] == [("TOPICS_CHANGED", "", ("a", "b"))]
    world.heartbeat(two, ("c",))
    world.settle(4)
    world.leave(two, temporary=False)
    world.settle(4)
    world.break_stream(one)
    for _ in range(4):
        world.pass_time(SESSION_MS)
    changes = world.core.groups.describe(GROUP).reply.history
    assert told(world)[3:] == [
        ("SUBSCRIPTION_CHANGED", second, ()),
        ("MEMBER_LEFT", second, ()),
        ("MEMBER_FENCED", first, ()),
    ]
    epochs = [change.group_epoch for change in changes]
    assert epochs == sorted(epochs)
    assert changes[0].wall_ms < changes[-1].wall_ms < world.moment().wall_ms


def test_topics_that_change_before_the_assignment_is_made_are_told_too() -> None:
    world = GroupWorld({"a": 3, "b": 2})
    one = world.add(("a", "b"))
    world.serve_one(one)
    world.change_topics({"a": 4, "b": 2, "c": 1})
    world.change_topics({"a": 4, "c": 2})
    world.settle(4)
    joined = ("MEMBER_JOINED", one.member_id, ())
    assert told(world) == [
        joined,
        ("TOPICS_CHANGED", "", ("a",)),
        ("TOPICS_CHANGED", "", ("b",)),
    ]


def test_a_new_owner_knows_which_topics_changed_before_and_a_deleted_group_is_forgotten() -> None:
    world = GroupWorld({"a": 1})
    one = world.add(("a",))
    world.settle(4)
    world.topic_counts["a"] = 2
    world.crash()
    assert told(world) == [("TOPICS_CHANGED", "", ("a",))]
    world.join(one)
    world.settle(4)
    world.leave(one, temporary=False)
    world.settle(4)
    world.core.groups.delete(GROUP)
    world.add(("a",))
    world.settle(4)
    assert [reason for reason, *_ in told(world)] == ["MEMBER_JOINED"]


def test_a_member_that_does_not_release_its_partitions_has_exceeded_its_poll_interval() -> None:
    world = GroupWorld({"a": 2})
    slow = world.add(("a",))
    world.settle(4)
    world.drain(world.add(("a",)))
    for _ in range(50):
        for member in world.clients:
            world.heartbeat(member)
            world.drain(member)
        world.pass_time(100)
    assert not slow.member_id
    assert [reason for reason, *_ in told(world)][2:] == ["POLL_INTERVAL_EXCEEDED"]


def test_an_empty_group_keeps_the_history_of_a_slow_member_for_a_while() -> None:
    world = GroupWorld({"a": 2})
    slow = world.add(("a",))
    world.settle(4)
    world.core.membership.leave(
        GROUP, slow.member_id, temporary=False, instance_id="", stream=slow.stream,
        now=world.moment(), reason=AssignmentReason.POLL_INTERVAL_EXCEEDED,
    )  # fmt: skip
    world.core.expiry.expire(world.moment())
    assert told(world)[-1] == ("POLL_INTERVAL_EXCEEDED", slow.member_id, ())
    world.now_ms += CONFIG.first_commit_grace_ms
    world.core.expiry.expire(world.moment())
    assert not world.core.state.groups
