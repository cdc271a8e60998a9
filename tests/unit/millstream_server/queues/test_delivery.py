"""A queue locks each record for one member, and stores every change before it responds."""

import asyncio

import pytest
from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.clock.timeline import TOLERANCE_MS, ClockJump, Timeline
from millstream_metadata.image import SHARE_GROUPS_TOPIC
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.queue_record_pb2 import DeadRecordsValue
from millstream_server.queues.state.partition import ERROR_NOT_KEPT, LOCK_EXPIRED
from tests.fakes.queue_shard import GROUP, TOPIC, Queues, delivered, settle

LOCK_MS = 30_000
FIRST_PARTITION = [pb.QueuePartitionId(topic=TOPIC)]


@pytest.fixture
async def queues():
    async with Queues() as made:
        yield made


async def test_a_locked_record_is_not_delivered_to_another_member(queues):
    queues.send(3)
    assert await queues.receive("a", 2) == {0: 1, 1: 1}
    assert await queues.receive("b") == {2: 1}
    assert await queues.receive("c") == {}


async def test_a_queue_of_kafka_members_starts_at_the_earliest_record(queues):
    queues.send(2)
    assert await queues.receive("a", partitions=FIRST_PARTITION) == {0: 1, 1: 1}


async def test_a_queue_can_be_set_to_start_at_the_end(queues):
    await queues.configure(share_auto_offset_reset="latest")
    queues.send(3)
    assert await queues.receive("a", partitions=FIRST_PARTITION) == {}
    queues.send(1)
    assert await queues.receive("a", partitions=FIRST_PARTITION) == {3: 1}


async def test_records_are_delivered_only_after_their_locks_are_stored(queues):
    queues.send(1)
    queues.log.answering.clear()
    call = queues.start_receiving("a")
    await settle()
    assert not call.done()
    queues.log.answering.set()
    assert delivered(await call) == {0: 1}


async def test_an_acceptance_is_confirmed_only_after_it_is_stored(queues):
    queues.send(1)
    await queues.receive("a")
    queues.log.answering.clear()
    first = asyncio.ensure_future(queues.acknowledge("a", "accept", [0]))
    await settle()
    retry = asyncio.ensure_future(queues.acknowledge("a", "accept", [0]))
    await settle()
    await settle()
    assert not first.done()
    assert not retry.done()
    queues.log.answering.set()
    assert await first == pb.AcknowledgementResult()
    assert await retry == pb.AcknowledgementResult(finished_offsets=[0])


async def test_a_failover_keeps_acceptances_and_locks(queues):
    queues.send(3)
    await queues.receive("a", lock_id=7)
    await queues.acknowledge("a", "accept", [1])
    await queues.pass_time(LOCK_MS - 1_000)
    await queues.fail_over()
    await queues.pass_time(LOCK_MS - 1_000)
    assert await queues.receive("b") == {}
    assert not (await queues.acknowledge("a", "renew", [0], lock_id=7)).lost_offsets
    await queues.pass_time(1_000)
    assert await queues.receive("b") == {2: 2}


async def test_a_renewal_fails_on_a_coordinator_that_was_replaced(queues):
    queues.send(1)
    await queues.receive("a")
    former, queues.runtime = queues.runtime, None
    await queues.fail_over()
    current, queues.runtime = queues.runtime, former
    with pytest.raises(ServiceError):
        await queues.acknowledge("a", "renew", [0])
    await current.close()


async def test_a_pause_of_the_coordinator_expires_no_lock(queues):
    queues.send(1)
    await queues.receive("a")
    await queues.pass_time(2 * LOCK_MS, step_ms=2 * LOCK_MS)
    assert await queues.receive("b") == {}


async def test_a_late_acknowledgement_does_not_affect_the_next_delivery(queues):
    queues.send(1)
    await queues.receive("a", lock_id=1)
    await queues.acknowledge("a", "give_back", [0], lock_id=1)
    assert await queues.receive("a", lock_id=2) == {0: 1}
    assert (await queues.acknowledge("a", "give_back", [0], lock_id=1)).lost_offsets == [0]
    assert (await queues.acknowledge("b", "accept", [0])).lost_offsets == [0]
    assert queues.state().locked_count == 1


async def test_the_records_of_a_lost_response_are_given_back(queues):
    queues.send(2)
    await queues.receive("a", 1, lock_id=1)
    await queues.receive("a", 1, lock_id=2)
    await queues.report("a", abandoned_lock_ids=[2])
    assert await queues.receive("b") == {1: 1}


async def test_a_cancelled_call_keeps_no_lock(queues):
    queues.send(1)
    queues.log.answering.clear()
    call = queues.start_receiving("a")
    await settle()
    call.cancel()
    queues.log.answering.set()
    await settle()
    assert await queues.receive("b") == {0: 1}


async def test_a_lock_that_expires_before_it_is_stored_does_not_use_up_a_delivery(queues):
    await queues.configure("failed", share_delivery_count_limit=1)
    queues.send(1)
    queues.log.answering.clear()
    call = queues.start_receiving("a")
    await settle()
    await queues.pass_time(LOCK_MS + 1_000)
    queues.log.answering.set()
    with pytest.raises(ServiceError, match="ended before they were stored"):
        await call
    assert await queues.receive("b") == {0: 1}
    assert queues.logs.dead_letters == []


async def test_a_released_record_waits_for_its_delay_across_a_failover(queues):
    queues.send(1)
    await queues.receive("a")
    await queues.acknowledge("a", "release", [0], delay_ms=10_000)
    await queues.fail_over()
    await queues.pass_time(9_500)
    assert await queues.receive("a") == {}
    await queues.pass_time(500)
    assert await queues.receive("a") == {0: 2}


async def test_an_accepted_gap_in_the_clock_shortens_only_the_earlier_delays(queues):
    clock = queues.clock
    gap_ms = 3_600_000
    queues.send(2)
    await queues.receive("a")
    await queues.acknowledge("a", "release", [0], delay_ms=10_000)
    jumps = [ClockJump(clock.wall_ms(), clock.wall_ms() + gap_ms, gap_ms, is_unexplained=True)]
    clock.jump_wall(gap_ms)
    clock.timeline = lambda: Timeline(clock.wall_ms(), tuple(jumps))
    await queues.acknowledge("a", "release", [1], delay_ms=10_000)
    jumps.clear()
    await queues.pass_time(9_500)
    assert await queues.receive("a") == {0: 2}
    await queues.pass_time(500)
    assert await queues.receive("a") == {1: 2}


async def release_after_gap(queues, delay_ms, *, is_estimated=False):
    """Release a record after a gap of a day, which the coordinator sees as an unexplained jump or
    as an error of its own clock. Returns a function that lets the gap count as real."""
    clock = queues.clock
    gap_ms = 86_400_000
    queues.send(1)
    await queues.receive("a")
    jump = ClockJump(clock.wall_ms(), clock.wall_ms() + gap_ms, gap_ms, is_unexplained=True)
    clock.jump_wall(gap_ms)
    if is_estimated:
        clock.timeline = lambda: Timeline(clock.wall_ms() - gap_ms, is_estimated=True)
    else:
        clock.timeline = lambda: Timeline(clock.wall_ms(), (jump,))
    await queues.acknowledge("a", "release", [0], delay_ms=delay_ms)
    return lambda: delattr(clock, "timeline")


@pytest.mark.parametrize("is_estimated", [False, True])
@pytest.mark.parametrize("failover_second", range(4))
async def test_a_retry_after_a_gap_is_not_early_after_a_failover(
    queues, failover_second, is_estimated
):
    accept_gap = await release_after_gap(queues, 4_000, is_estimated=is_estimated)
    for second in range(4):
        if second == 2:
            accept_gap()
        if second == failover_second:
            await queues.fail_over()
        assert await queues.receive("a") == {}
        await queues.pass_time(1_000)
    await queues.pass_time(failover_second * 1_000)
    assert await queues.receive("a") == {0: 2}


async def test_failovers_during_an_unexplained_jump_do_not_restart_a_long_delay(queues):
    await release_after_gap(queues, 3 * TOLERANCE_MS)
    for _ in range(3):
        assert await queues.receive("a") == {}
        queues.clock.advance(TOLERANCE_MS)
        await queues.fail_over()
    queues.clock.advance(TOLERANCE_MS)
    assert await queues.receive("a") == {0: 2}


async def test_delayed_records_do_not_hold_back_the_records_behind_them(queues):
    await queues.configure(share_partition_max_record_locks=2)
    queues.send(5_000, delay_ms=20_000)
    queues.send(1)
    assert delivered(await queues.start_receiving("a")) == {5_000: 1}
    await queues.acknowledge("a", "accept", [5_000])
    await queues.fail_over()
    await queues.pass_time(20_000)
    assert await queues.receive("a") == {0: 1, 1: 1}


async def test_a_stuck_record_neither_blocks_the_queue_nor_grows_its_state(queues):
    await queues.configure(share_partition_max_record_locks=10)
    queues.send(200)
    await queues.receive("stuck", 1)
    while offsets := await queues.receive("b"):
        assert len(offsets) < 10
        await queues.acknowledge("b", "accept", offsets)
    state = queues.state()
    assert (state.start_offset(), state.unfinished_count, state.position.accepted) == (0, 1, 199)


async def test_waiting_members_share_one_large_batch(queues):
    calls = [queues.start_receiving(f"member-{number}", 500) for number in range(8)]
    await settle()
    queues.send(400)
    shares = [delivered(await call) for call in calls]
    assert all(15 <= len(share) <= 50 for share in shares)


async def test_a_response_stops_at_its_size_limit(queues):
    queues.send(10)
    assert len(await queues.receive("a", max_bytes=1)) == 1


async def test_the_last_failure_makes_a_dead_letter_with_its_error(queues):
    await queues.configure("failed", share_delivery_count_limit=2)
    queues.send(2)
    await queues.receive("a")
    await queues.acknowledge("a", "release", [0], error="first")
    await queues.acknowledge("a", "reject", [1], error="é" * 600)
    assert await queues.receive("a") == {0: 2}
    await queues.acknowledge("a", "release", [0], error="second")
    assert queues.logs.dead_letters == [(1, 1, "é" * 500), (0, 2, "second")]
    assert await queues.receive("a") == {}


@pytest.mark.parametrize("outcome", ["reject", "release"])
async def test_a_workers_error_is_stored_only_in_the_dead_letter(queues, outcome):
    await queues.configure("failed", share_delivery_count_limit=1)
    queues.send(1)
    await queues.receive("a")
    await queues.acknowledge("a", outcome, [0], error="bounce from ann@example.com")
    assert queues.logs.dead_letters == [(0, 1, "bounce from ann@example.com")]
    assert b"ann@example.com" not in b"".join(queues.log.batches)


async def test_an_error_that_the_last_release_stored_is_replaced(queues, monkeypatch):
    await queues.configure("failed")
    queues.logs.takes_dead_letters = False
    queues.send(1)
    await queues.receive("a")
    stored = DeadRecordsValue(offsets=[0], delivery_counts=[1], error="bounce").SerializeToString()
    with monkeypatch.context() as patch:
        patch.setattr("millstream_server.queues.state.partition._dead_value", lambda _: stored)
        await queues.acknowledge("a", "reject", [0], error="bounce")
    await queues.fail_over()
    await queues.pass_time(500)
    assert list(queues.state().dead_records()) == [(0, 1, "bounce")]
    await queues.fail_over()
    assert list(queues.state().dead_records()) == [(0, 1, ERROR_NOT_KEPT)]


async def test_a_dead_record_survives_a_failover_until_its_copy_is_written(queues):
    await queues.configure("failed", share_delivery_count_limit=1)
    queues.logs.takes_dead_letters = False
    queues.send(2)
    await queues.receive("a")
    await queues.acknowledge("a", "reject", [0], error="invalid")
    await queues.pass_time(2 * LOCK_MS)
    queues.logs.takes_dead_letters = True
    await queues.fail_over()
    await queues.pass_time(500)
    assert queues.logs.dead_letters == [(0, 1, ERROR_NOT_KEPT), (1, 1, LOCK_EXPIRED)]
    assert queues.state().unfinished_count == 0


async def test_a_record_that_kills_its_workers_takes_no_other_record_along(queues):
    await queues.configure("failed")
    queues.send(3)
    for number in range(12):
        member = f"worker-{number}"
        offsets = await queues.receive(member)
        if 1 in offsets:
            await queues.pass_time(2 * LOCK_MS)
        else:
            await queues.acknowledge(member, "accept", offsets)
            await queues.report(member, leave=True)
    assert queues.logs.dead_letters == [(1, 5, LOCK_EXPIRED)]
    assert queues.state().position.accepted == 2


async def test_records_that_retention_deletes_are_counted(queues):
    queues.send(1, delay_ms=5_000)
    queues.send(9)
    await queues.receive("a", 1)
    await queues.acknowledge("a", "give_back", [1])
    await queues.fail_over()
    queues.logs.partitions[0].start_offset = 8
    assert await queues.receive("a") == {8: 1, 9: 1}
    assert queues.state().position.expired == 8


async def test_a_record_that_an_erasure_has_removed_is_finished(queues):
    queues.send(2, delay_ms=1_000)
    await queues.receive("a")
    del queues.logs.partitions[0].due_ms[0]
    await queues.pass_time(1_000)
    assert await queues.receive("a") == {1: 1}
    assert (queues.state().unfinished_count, queues.state().position.expired) == (1, 0)


async def test_records_that_replace_a_truncated_tail_are_delivered(queues):
    queues.send(4)
    await queues.acknowledge("a", "accept", await queues.receive("a"))
    queues.logs.partitions[0].end_at(2)
    await settle()
    queues.send(1)
    assert await queues.receive("a") == {2: 1}


async def test_only_a_queue_without_members_can_be_reset(queues):
    queues.send(3)
    await queues.acknowledge("a", "accept", await queues.receive("a"))
    position = pb.QueuePosition(topic=TOPIC, to=broker_pb.Position(offset=1))
    request = pb.ResetQueueRequest(group_id=GROUP, positions=[position])
    with pytest.raises(ServiceError) as raised:
        await queues.calls.reset(request)
    assert raised.value.reason is Reason.GROUP_NOT_EMPTY
    await queues.report("a", leave=True)
    await queues.calls.reset(request)
    await queues.fail_over()
    assert await queues.receive("a") == {1: 1, 2: 1}


async def test_a_deleted_queue_leaves_nothing_in_the_log(queues):
    queues.send(600, delay_ms=5_000)
    queues.send(2)
    await queues.receive("a")
    await queues.report("a", leave=True)
    await queues.calls.delete(pb.DeleteQueueRequest(group_id=GROUP))
    await queues.fail_over()
    assert not queues.runtime.core.groups


async def test_the_state_of_a_topic_that_was_deleted_during_a_failover_is_dropped(queues):
    queues.send(1)
    await queues.receive("a")
    queues.metadata.delete_topic(TOPIC)
    await queues.fail_over()
    await queues.pass_time(500)
    await queues.fail_over()
    assert not queues.group.partitions


@pytest.mark.parametrize(
    "settings",
    [{"share_delivery_count_limit": 0}, {"share_auto_offset_reset": "none"}, {"share_typo": 1}],
)
async def test_an_invalid_setting_creates_no_queue(queues, settings):
    with pytest.raises(ServiceError) as raised:
        await queues.configure(**settings)
    assert raised.value.reason is Reason.INVALID_CONFIG
    assert not queues.runtime.core.groups


async def test_a_queue_that_a_reset_has_created_gets_the_safe_settings(queues):
    position = pb.QueuePosition(topic=TOPIC, to=broker_pb.Position(earliest=True))
    await queues.calls.reset(pb.ResetQueueRequest(group_id=GROUP, positions=[position]))
    await queues.fail_over()
    await queues.receive("a")
    settings = queues.group.settings
    assert (settings.isolation, settings.auto_offset_reset) == ("read_committed", "earliest")


async def test_a_member_that_leaves_does_not_use_up_a_delivery_that_was_never_sent(queues):
    await queues.configure(share_delivery_count_limit=1)
    queues.send(1)
    queues.log.answering.clear()
    call = queues.start_receiving("a")
    await settle()
    leaving = asyncio.ensure_future(queues.report("a", leave=True))
    await settle()
    queues.log.answering.set()
    await leaving
    with pytest.raises(ServiceError):
        await call
    assert await queues.receive("b") == {0: 1}


async def test_only_the_first_record_may_exceed_the_size_limit():
    async with Queues(partition_count=2) as queues:
        queues.send(1)
        queues.send(1, partition=1)
        response = await queues.start_receiving("a", max_bytes=150)
        assert len(response.deliveries) == 1


async def test_the_changes_of_a_partition_fit_into_one_batch(queues):
    await queues.configure("failed", share_partition_max_record_locks=4_000)
    queues.send(4_000)
    while await queues.receive("a", 4_000):
        pass
    state = queues.state()
    for offset in range(4_000):
        state.reject([offset], "x" * 1_000)
    assert sum(len(part.value or b"") for part in state.take_changes()) < 1_500_000


async def test_the_last_free_locks_are_used_although_they_are_less_than_a_share(queues):
    await queues.configure(share_partition_max_record_locks=100)
    queues.send(1_000)
    await queues.receive("slow", 97)
    call = queues.start_receiving("b")
    await settle()
    await queues.pass_time(500)
    assert list(delivered(await call)) == [97, 98, 99]


@pytest.mark.parametrize("outage", ["stalled writes", "no leader"])
async def test_locks_outlast_an_outage_in_which_they_cannot_be_renewed(queues, outage):
    queues.send(2)
    await queues.receive("a")
    topic = queues.image().topic(SHARE_GROUPS_TOPIC)
    if outage == "no leader":
        leaderless = replace(topic.partitions[0], leader_id=None)
        queues.metadata.put_topic(replace(topic, partitions=(leaderless,)))
    else:
        queues.log.answering.clear()
    accepting = asyncio.ensure_future(queues.acknowledge("a", "accept", [1]))
    await settle()
    await queues.pass_time(2 * LOCK_MS)
    queues.metadata.put_topic(topic)
    queues.log.answering.set()
    await accepting
    await queues.pass_time(LOCK_MS - 1_000)
    assert await queues.receive("b") == {}
    await queues.pass_time(1_000)
    assert await queues.receive("b") == {0: 2}


async def test_a_purge_discards_all_records_that_no_member_holds(queues):
    queues.send(1, delay_ms=5_000)
    queues.send(4)
    assert await queues.receive("a", 2) == {1: 1, 2: 1}
    await queues.acknowledge("a", "release", [2])
    end = pb.QueuePosition(topic=TOPIC, to=broker_pb.Position(latest=True))
    request = pb.ResetQueueRequest(group_id=GROUP, positions=[end], purge=True)
    assert (await queues.calls.reset(request)).results[0].purged == 4
    queues.send(1)
    assert await queues.receive("b") == {5: 1}
    await queues.fail_over()
    await queues.pass_time(LOCK_MS)
    assert queues.state().ready == {1: 1, 5: 1}
    assert (queues.state().position.discarded, queues.state().position.expired) == (0, 0)
