"""Idle offsets stay while a consumer can resume from them, and a full shard evicts idle groups."""

import pytest
from structlog.testing import capture_logs

from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.records import EARLIEST_OFFSET
from tests.fakes.group_shard import JOBS, LOGS, StoredShard, refused

DAY_MS = 86_400_000
FIRST, SECOND = (LOGS.topic_id, 0), (JOBS.topic_id, 1)


def commit(shard, offsets, group="g"):
    commits = [OffsetCommit(*partition, offset) for partition, offset in offsets.items()]
    shard.store(shard.core.offsets.overwrite(group, commits, shard.now, by_member=False))


def pause(shard, days, log_starts):
    shard.core.expiry.log_starts = log_starts
    shard.stall(days * DAY_MS)


@pytest.mark.parametrize(
    ("days", "log_starts", "is_kept"),
    [
        (6, {FIRST: 9, SECOND: 9}, True),
        (7, {FIRST: 4, SECOND: 6}, False),
        (400, {FIRST: 0, SECOND: 0}, True),
        (400, {FIRST: 3, SECOND: 5}, True),
        (400, {FIRST: 9, SECOND: 5}, True),
        (400, {FIRST: 9}, True),
    ],
)
def test_a_group_expires_only_if_it_is_idle_and_all_offsets_are_below_the_log_start(
    days, log_starts, is_kept
):
    shard = StoredShard()
    commit(shard, {FIRST: 3, SECOND: 5})
    pause(shard, days, log_starts)
    assert len(shard.group.committed_offsets) == 2 if is_kept else shard.group is None


def test_one_offset_in_use_keeps_the_others_of_its_group():
    shard = StoredShard(idle_groups_measured_max=0)
    commit(shard, {FIRST: 3})
    pause(shard, 6, {})
    commit(shard, {SECOND: 5})
    pause(shard, 6, {FIRST: 9, SECOND: 9})
    assert (len(shard.group.committed_offsets), shard.group.is_dormant) == (2, False)


def test_an_offset_that_stands_for_the_log_start_is_never_below_it():
    shard = StoredShard()
    commit(shard, {FIRST: EARLIEST_OFFSET})
    pause(shard, 8, {FIRST: 9})
    assert shard.group is not None


def test_processed_ranges_beyond_the_log_start_keep_an_offset():
    shard = StoredShard()
    commits = [OffsetCommit(*FIRST, 3, ranges=((8, 12),))]
    shard.store(shard.core.offsets.commit("g", commits, {}, shard.now))
    pause(shard, 8, {FIRST: 9})
    assert shard.group is not None


def test_the_offsets_of_a_topic_that_was_deleted_during_a_failover_expire():
    shard = StoredShard()
    commit(shard, {FIRST: 3})
    shard.change_topics(JOBS)
    pause(shard, 8, {})
    assert shard.group is None


@pytest.mark.parametrize(("applied_days", "is_kept"), [(1, False), (7, True)])
def test_an_explicit_retention_ignores_the_log_start_once_the_cluster_applies_it(
    applied_days, is_kept
):
    shard = StoredShard(offsets_retention_minutes=1440, is_offsets_retention_explicit=True)
    shard.core = GroupShard(
        shard.config, shard.observer, str, lambda: shard.topics, lambda: applied_days * 1440
    )
    shard.store(shard.core.loaded(shard.now))
    commit(shard, {FIRST: 3})
    pause(shard, 8, {FIRST: 0})
    assert (shard.group is not None) == is_kept


def test_a_kept_group_writes_nothing_and_is_dormant_until_its_next_commit():
    shard = StoredShard(idle_groups_measured_max=0)
    commit(shard, {FIRST: 3})
    pause(shard, 8, {})
    assert (len(shard.log), shard.group.is_dormant, shard.core.expiry.kept) == (1, True, {FIRST})
    shard.take_over()
    assert shard.group.is_dormant
    commit(shard, {FIRST: 4})
    assert not shard.group.is_dormant


def test_the_longest_lived_idle_groups_do_not_become_dormant():
    shard = StoredShard(idle_groups_measured_max=1)
    for group in ("monthly", "monthly", "once"):
        commit(shard, {FIRST: 3}, group)
        pause(shard, 1, {})

    def dormant():
        return [name for name, group in shard.core.state.groups.items() if group.is_dormant]

    pause(shard, 8, {})
    assert dormant() == ["once"]
    shard.take_over()
    assert dormant() == ["once"]
    commit(shard, {FIRST: 4}, "monthly")
    pause(shard, 1, {})
    assert dormant() == []


def test_a_full_shard_evicts_the_shortest_lived_idle_group_first():
    shard = StoredShard(groups_per_shard_max=4)
    for groups in (["oldest", "older"], ["oldest", "older"], ["oldest"], ["once"]):
        for group in groups:
            commit(shard, {FIRST: 3}, group)
        pause(shard, 1, {})
    shard.compact()
    shard.take_over()
    pause(shard, 8, {})
    with capture_logs() as lines:
        for number in range(3):
            commit(shard, {FIRST: 3}, f"new{number}")
            assert shard.core.next_timer_ms() <= shard.now.monotonic_ms
            shard.stall(1)
    assert [(line["group"], line["used_for_ms"]) for line in lines] == [
        ("once", 0),
        ("older", DAY_MS),
        ("oldest", 2 * DAY_MS),
    ]
    shard.compact()
    assert shard.core.state.groups.keys() == {"new0", "new1", "new2"}


def test_a_full_shard_without_idle_groups_rejects_new_ones_and_does_not_keep_searching():
    shard = StoredShard(groups_per_shard_max=1)
    commit(shard, {FIRST: 3})
    pause(shard, 6, {})
    assert shard.core.next_timer_ms() > shard.now.monotonic_ms
    with refused("THROTTLED"):
        commit(shard, {FIRST: 3}, "other")
