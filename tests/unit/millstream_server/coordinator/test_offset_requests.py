"""Which callers may commit, reset and delete offsets, and when offsets expire."""

import pytest
from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_protocol.errors import ServiceError
from millstream_server.coordinator.groups.state.committed_offsets import LogBounds, OffsetCommit
from millstream_server.coordinator.groups.state.record_codec import encode_record
from millstream_server.coordinator.shards.state_machine import Moment
from tests.fakes.group_rules import contents, replayed
from tests.fakes.group_world import CONFIG, GROUP, GroupWorld

MINUTE_MS = 60_000
RETENTION_MS = CONFIG.offsets_retention_minutes * MINUTE_MS


@pytest.fixture
def world() -> GroupWorld:
    return GroupWorld({"a": 2})


def commit_of(world: GroupWorld, number: int, offset: int) -> OffsetCommit:
    return OffsetCommit(world.index().by_name["a"].topic_id, number, offset)


def test_a_member_commits_at_its_epoch_only(world: GroupWorld) -> None:
    one = world.add(("a",))
    world.settle(3)
    assert one.stream is not None

    def commit(epoch: int) -> list[str]:
        result = world.core.offsets.commit_as_member(
            GROUP,
            one.member_id,
            epoch,
            "",
            [commit_of(world, 0, 5)],
            {},
            stream=one.stream or 0,
            now=world.moment(),
        )
        return [refusal.reason if refusal else "" for refusal in result.reply]

    assert commit(one.epoch) == [""]
    assert commit(one.epoch - 1) == ["STALE_MEMBER_EPOCH"]
    assert commit(one.epoch + 1) == ["STALE_MEMBER_EPOCH"]
    with pytest.raises(ServiceError, match="UNKNOWN_MEMBER"):
        world.core.offsets.commit_as_member(
            GROUP, "nobody", 1, "", [], {}, stream=1, now=world.moment()
        )


def test_without_membership_only_offsets_of_an_empty_group_change(world: GroupWorld) -> None:
    offsets, now = world.core.offsets, world.moment()
    assert offsets.commit(GROUP, [commit_of(world, 0, 5)], {}, now).reply == [None]
    assert offsets.reset(GROUP, [commit_of(world, 0, 2)], {}, now).reply == [None]
    ((_, committed),) = offsets.fetch(GROUP, None).reply
    assert (committed.offset, committed.generation) == (2, 1)
    world.add(("a",))
    world.settle(3)
    for change in (offsets.commit, offsets.reset):
        with pytest.raises(ServiceError, match="GROUP_NOT_EMPTY"):
            change(GROUP, [commit_of(world, 0, 9)], {}, now)
    with pytest.raises(ServiceError, match="subscribes"):
        offsets.delete(GROUP, [(world.index().by_name["a"].topic_id, 0)])


def test_an_invalid_offset_does_not_affect_the_others(world: GroupWorld) -> None:
    bounds = {(world.index().by_name["a"].topic_id, 0): LogBounds(0, 3)}
    result = world.core.offsets.commit(
        GROUP, [commit_of(world, 0, 4), commit_of(world, 1, 4)], bounds, world.moment()
    )
    assert [refusal and refusal.reason for refusal in result.reply] == [
        "INVALID_COMMIT_OFFSET",
        None,
    ]
    assert contents(replayed(list(result.records))) == contents(world.core.state)


def test_offsets_expire_after_the_last_member_left_not_after_the_commit(
    world: GroupWorld,
) -> None:
    one = world.add(("a",))
    world.settle(3)
    assert one.stream is not None
    world.core.offsets.commit_as_member(
        GROUP, one.member_id, one.epoch, "", [commit_of(world, 0, 5)], {},
        stream=one.stream, now=Moment(world.now_ms, Timeline(1_000)),
    )  # fmt: skip
    world.core.expiry.log_starts = {(world.index().by_name["a"].topic_id, 0): 6}
    late = Moment(world.now_ms, Timeline(RETENTION_MS * 3))
    assert not world.core.expiry.expire(late).records
    world.core.membership.leave(
        GROUP, one.member_id, temporary=False, instance_id="", stream=one.stream, now=late
    )
    assert not world.core.expiry.expire(late).records
    assert not world.core.expiry.expire(
        Moment(0, Timeline(late.wall_ms + RETENTION_MS - 1))
    ).records
    assert world.core.expiry.expire(Moment(0, Timeline(late.wall_ms + RETENTION_MS))).records
    assert GROUP not in world.core.state.groups


def test_a_group_without_members_and_offsets_is_deleted_at_the_next_check(world) -> None:
    one = world.add(("a",))
    world.settle(3)
    assert not world.core.expiry.expire(world.moment()).records
    world.leave(one, temporary=False)
    world.drain(one)
    assert world.core.expiry.expire(world.moment()).records
    assert not world.core.state.groups


def test_offsets_of_a_deleted_topic_are_deleted(world: GroupWorld) -> None:
    world.core.offsets.commit(GROUP, [commit_of(world, 0, 5)], {}, world.moment())
    world.core.offsets.topics_removed({world.index().by_name["a"].topic_id})
    assert not world.core.offsets.fetch(GROUP, None).reply


def test_a_commit_that_its_topics_deletion_overtook_is_refused(world: GroupWorld) -> None:
    late = commit_of(world, 0, 5)
    world.change_topics({})
    world.change_topics({"a": 2})
    result = world.core.offsets.commit(GROUP, [late, commit_of(world, 1, 3)], {}, world.moment())
    assert [refusal and refusal.reason for refusal in result.reply] == ["UNKNOWN_TOPIC", None]
    assert [record.value.offset for record in result.records] == [3]


def test_offsets_of_a_topic_that_was_deleted_between_two_owners_are_not_shown(
    world: GroupWorld,
) -> None:
    stored = world.core.offsets.commit(GROUP, [commit_of(world, 0, 5)], {}, world.moment())
    world.log += map(encode_record, stored.records)
    world.change_topics({})
    world.crash()
    assert not world.core.offsets.fetch(GROUP, None).reply


def test_a_group_is_described_listed_and_deleted(world: GroupWorld) -> None:
    groups = world.core.groups
    with pytest.raises(ServiceError, match="UNKNOWN_GROUP"):
        groups.describe(GROUP)
    one = world.add(("a",))
    world.settle(3)
    with pytest.raises(ServiceError, match="GROUP_NOT_EMPTY"):
        groups.delete(GROUP)
    (member,) = groups.describe(GROUP).reply.members
    assert member.owned == member.target == one.using
    assert [summary.member_count for summary in groups.list_groups(()).reply] == [1]
    world.leave(one, temporary=False)
    world.drain(one)
    world.core.offsets.commit(GROUP, [commit_of(world, 0, 5)], {}, world.moment())
    assert groups.delete(GROUP).records
    assert not groups.list_groups(()).reply


def rewind_to(world: GroupWorld, number: int, offset: int, generation=None) -> OffsetCommit:
    return replace(commit_of(world, number, offset), generation=generation, is_rewind=True)


def stored(world: GroupWorld) -> list[tuple[int, int]]:
    found = world.core.offsets.fetch(GROUP, None).reply
    return [(committed.offset, committed.generation) for _, committed in found]


def test_a_member_rewinds_only_its_own_partition(world: GroupWorld) -> None:
    world.core.offsets.commit(GROUP, [commit_of(world, n, 9) for n in (0, 1)], {}, world.moment())
    one = world.add(("a",))
    world.add(("a",))
    world.settle(5)
    [(_, own)] = world.core.state.group(GROUP).current(one.member_id).held
    rewinds = [rewind_to(world, number, 3) for number in (own, 1 - own)]
    for _ in range(2):  # The member repeats a commit whose response was lost.
        result = world.core.offsets.commit_as_member(
            GROUP, one.member_id, one.epoch, "", rewinds, {},
            stream=one.stream, now=world.moment(),
        )  # fmt: skip
        assert [error and error.reason for error in result.reply] == [None, "INVALID_COMMIT_OFFSET"]
        assert (stored(world)[own], stored(world)[1 - own]) == ((3, 1), (9, 0))


def test_late_calls_undo_neither_a_rewind_nor_the_progress_after_it(world: GroupWorld) -> None:
    def outcome(commit: OffsetCommit) -> str | None:
        [error] = world.core.offsets.commit(GROUP, [commit], {}, world.moment()).reply
        return error and error.reason

    earlier = replace(commit_of(world, 0, 9), generation=0)
    rewind = rewind_to(world, 0, 3, generation=0)
    assert [outcome(commit) for commit in (earlier, rewind, rewind)] == [None] * 3
    assert outcome(earlier) == "INVALID_COMMIT_OFFSET"
    assert stored(world) == [(3, 1)]
    assert outcome(replace(commit_of(world, 0, 5), generation=1)) is None
    assert outcome(rewind) == "INVALID_COMMIT_OFFSET"
    assert outcome(rewind_to(world, 0, 3)) == "INVALID_REQUEST"
    assert stored(world) == [(5, 1)]


def test_a_rewind_excludes_a_higher_commit_that_has_not_arrived_yet(world: GroupWorld) -> None:
    offsets, now = world.core.offsets, world.moment()
    offsets.commit(GROUP, [rewind_to(world, 0, 3, generation=0)], {}, now)
    [error] = offsets.commit(GROUP, [replace(commit_of(world, 0, 9), generation=0)], {}, now).reply
    assert (error.reason, stored(world)) == ("INVALID_COMMIT_OFFSET", [(3, 1)])


def test_a_renewal_writes_rarely_and_creates_no_offset(world: GroupWorld) -> None:
    offsets = world.core.offsets
    partitions = [(world.index().by_name["a"].topic_id, number) for number in (0, 1)]

    world.core.expiry.log_starts = dict.fromkeys(partitions, 6)

    def at(share_of_retention: float) -> Moment:
        return Moment(0, Timeline(1_000 + int(RETENTION_MS * share_of_retention)))

    offsets.commit(GROUP, [commit_of(world, 0, 5)], {}, at(0))
    assert not offsets.renew(GROUP, partitions, at(0.005)).records
    assert len(offsets.renew(GROUP, partitions, at(0.9)).records) == 1
    world.core.expiry.expire(at(1.8))
    assert stored(world) == [(5, 0)]
    world.core.expiry.expire(at(2))
    assert stored(world) == []
