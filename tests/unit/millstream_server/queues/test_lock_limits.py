"""Prefetching members leave locks for a new member, and a limit that holds them back is named."""

import pytest

from millstream_protocol.v1 import queue_record_pb2 as record_pb
from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.queues.state.lock_limits import LockUsage
from millstream_server.queues.state.partition import SharePartition
from millstream_server.queues.state.settings import (
    LOCKS_CAPACITY,
    LOCKS_MAX,
    QueueSettings,
    settings_of,
)
from tests.fakes.queue_shard import Queues, settle

DEFAULTS = QueueSettings()
LONGEST_ID = "m" * 255
# With the longest group id.
KEY_BYTES = 300


@pytest.fixture
async def queues():
    async with Queues() as made:
        yield made


async def prefetch(queues, member, count):
    """Receive up to ``count`` records, and return their offsets."""
    held = []
    while len(held) < count and (offsets := await queues.receive(member, count - len(held))):
        held += offsets
    return held


async def problem_after_waiting(queues, member, wait_ms=11_000):
    call = queues.start_receiving(member)
    for _ in range(wait_ms // 500):
        await settle()
        await queues.pass_time(500)
    queues.runtime.dispatcher(queues.group).dismiss(member)
    (feed,) = queues.runtime.dispatcher(queues.group).feeds.values()
    assert list((await call).problems) == ([f"jobs-0: {feed.problem}"] if feed.problem else [])
    return feed.problem


async def test_200_prefetching_members_leave_records_for_a_new_one(queues):
    queues.send(30_000)
    for number in range(200):
        assert len(await prefetch(queues, f"member-{number}", 64)) == 64
    await queues.fail_over()
    assert len(await prefetch(queues, "new", 64)) == 64


def test_999_members_that_take_all_they_can_leave_a_lock_for_the_last():
    locked = 0
    for _ in range(999):
        locked += LockUsage(locked, 0, 0).free(DEFAULTS)
    assert LockUsage(locked, 0, 0).free(DEFAULTS) > 0


@pytest.mark.parametrize(("members", "each"), [(1, 3_500), (200, 200), (1_000, 50)])
def test_the_limit_of_a_member_falls_with_their_number(members, each):
    assert LockUsage(members * each, 0, each).free(DEFAULTS) > 0
    assert LockUsage(2 * members * each, 0, 2 * each).free(DEFAULTS) == 0


@pytest.mark.parametrize(
    ("own", "defaults"),
    [({LOCKS_MAX: "2000"}, DEFAULTS), ({}, QueueSettings(has_fixed_locks=True))],
)
def test_a_chosen_limit_applies_to_all_members_together(own, defaults):
    assert LockUsage(2_000, 0, 0).free(settings_of(own, defaults)) == 0


def test_dead_records_do_not_accumulate():
    assert LockUsage(0, 2_000, 0).free(DEFAULTS) == 0


async def test_a_chosen_limit_is_a_problem_only_while_it_lasts(queues):
    await queues.configure(share_partition_max_record_locks=2, share_record_lock_duration_ms=99_000)
    queues.send(5)
    held = await prefetch(queues, "a", 2)
    assert await problem_after_waiting(queues, "b", 5_000) == ""
    assert f"{LOCKS_MAX} allows only 2 locks" in await problem_after_waiting(queues, "b")
    await queues.acknowledge("a", "accept", held)
    await queues.pass_time(2_000)
    assert not (await queues.start_receiving("b")).problems


async def test_a_member_that_has_used_up_its_share_is_told_so_also_after_a_failover(queues):
    queues.send(9_000)
    held = await prefetch(queues, "a", 9_000)
    await queues.fail_over()
    assert "prefetch less" in await problem_after_waiting(queues, "a")
    assert await queues.receive("b")
    await queues.acknowledge("a", "accept", held)
    assert await queues.receive("a")


def full_partition():
    """Return a partition in which each record has a lock of its own."""
    state = SharePartition({}, 0, lambda: None)
    for offset in range(1 << 40, (1 << 40) + LOCKS_CAPACITY):
        state.advance(offset + 1, 0, ())
        state.lock((), [offset], LONGEST_ID, offset, 1_000, 0)
    return state


def replay(stored, batches):
    """Apply each batch, and yield after it."""
    for batch in batches:
        size = sum(KEY_BYTES + len(part.value or b"") for part in batch)
        assert size < ShardConfig().change_bytes_max
        for kind, slot, value in batch:
            stored.setdefault(kind, {})[slot] = value
            if value is None:
                del stored[kind][slot]
        yield


@pytest.mark.slow
def test_every_write_of_a_full_partition_fits_into_its_batch():
    state = full_partition()
    state.renew(state.held(LONGEST_ID, 0), 1_000, 0)
    list(replay({}, state.take_batches()))
    state.renew(state.held(LONGEST_ID, 0), 1_000, 0)
    for offset in state.held(LONGEST_ID, 0)[:4_000]:
        state.reject([offset], "x" * 1_000)
    state.expire_locks(QueueSettings(delivery_count_limit=2), 1_000)
    list(replay({}, state.take_batches()))
    assert len(state.suspects) == LOCKS_CAPACITY - 4_000


def test_each_batch_leaves_every_unfinished_record_in_exactly_one_state():
    state, stored = SharePartition({}, 0, lambda: None), {}
    for offset in range(0, 8_000, 2):
        state.advance(offset + 2, 0, ())
        state.lock((), [offset, offset + 1], "a", offset, 1_000, 0)
    state.renew(range(0, 8_000, 4), 2_000, 0)
    state.reject(range(2, 8_000, 4), "invalid")
    state.expire_locks(DEFAULTS, 1_000)
    batches = state.take_batches()
    assert len(batches) > 3
    for _ in replay(stored, batches):
        loaded = SharePartition(stored, 0, lambda: None)
        offsets = [*loaded.ready, *(offset for offset, _, _ in loaded.dead_records())]
        offsets += (offset for lock in loaded.locks() for offset in lock.counts)
        assert sorted(offsets) == list(range(loaded.position.next_offset))
    assert {lock.duration_ms for lock in loaded.locks()} == {2_000}


def test_renewals_during_an_outage_are_stored_only_once():
    state = SharePartition({}, 0, lambda: None)
    state.advance(4_000, 0, ())
    for offset in range(4_000):
        state.lock((), [offset], "a", offset, 1_000, 0)
    state.take_batches()
    for now_ms in range(3):
        state.renew(range(4_000), 1_000, now_ms)
    assert [part.kind for part in state.take_changes()] == 4_000 * [
        record_pb.QUEUE_RECORD_KIND_LOCK
    ]
