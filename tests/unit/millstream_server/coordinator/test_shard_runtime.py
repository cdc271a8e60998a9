"""A shard with a fake log: failover, fencing, replay, and writes with an unknown outcome."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
from msgspec.structs import replace

from millstream.record import parse_header
from millstream_metadata.image import ShardLease
from millstream_protocol.errors import ServiceError
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.classic_membership import ClassicJoin
from millstream_server.coordinator.groups.handlers.membership import HeartbeatRequest, JoinRequest
from millstream_server.coordinator.groups.state.changes import GroupResult, GroupResultBuilder
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.records import (
    ClassicMember,
    GroupMetadata,
    GroupMetadataRecord,
    MemberMetadata,
)
from millstream_server.coordinator.groups.state.topics import TopicIndex, TopicInfo
from millstream_server.coordinator.serving.group_shards import GROUPS, GroupRuntime
from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.coordinator.shards.runtime import ShardPhase
from millstream_server.coordinator.shards.state_machine import Handler
from millstream_server.runtime.system.production import SystemClock
from tests.fakes.group_world import Observer
from tests.fakes.partition_log import FakePartitionLog

CONFIG = CoordinatorConfig(
    shards=ShardConfig(log_retry_ms=1, log_retry_ms_max=4, write_timeout_ms=5_000)
)
TOPIC = b"t" * 16
Take = Callable[..., GroupRuntime]


@pytest.fixture
def log() -> FakePartitionLog:
    return FakePartitionLog()


@pytest.fixture
async def take(log: FakePartitionLog) -> AsyncIterator[Take]:
    taken = []

    def one(
        epoch: int, config: CoordinatorConfig = CONFIG, in_session: Callable[[], bool] | None = None
    ) -> GroupRuntime:
        topics = TopicIndex([TopicInfo(TOPIC, "t", 10)])
        runtime = GroupRuntime(
            GROUPS,
            ShardLease(0, 1, epoch, 9000),
            1,
            log,
            config=config.shards,
            clock=SystemClock(),
            new_state=lambda: GroupShard(config, Observer(), lambda: "m", lambda: topics),
            in_session=in_session or (lambda: True),
        )
        taken.append(runtime)
        return runtime

    yield one
    for runtime in taken:
        await runtime.close()


async def serving(runtime: GroupRuntime) -> GroupRuntime:
    async with asyncio.timeout(5):
        while runtime.phase is not ShardPhase.SERVING:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
    return runtime


def commit(offset: int, number: int = 0, generation: int | None = None) -> Handler[GroupShard, Any]:
    entry = OffsetCommit(TOPIC, number, offset, generation=generation)
    return lambda core, now: core.offsets.commit("g", [entry], {}, now)


def reset(offset: int) -> Handler[GroupShard, Any]:
    return lambda core, now: core.offsets.reset("g", [OffsetCommit(TOPIC, 0, offset)], {}, now)


async def committed(runtime: GroupRuntime) -> list[int]:
    found = await runtime.call(lambda core, _: core.offsets.fetch("g", None))
    return [committed.offset for _, committed in found]


async def test_a_fence_comes_first_and_sequences_follow_on(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(3))
    await runtime.call(commit(1))
    await runtime.call(commit(2))
    headers = [parse_header(batch) for batch in log.batches]
    assert [header.is_control for header in headers] == [True, False, False]
    assert {header.producer_id for header in headers} == {9000}
    assert [(h.producer_epoch, h.base_sequence) for h in headers] == [(3, 0), (3, 1), (3, 2)]


async def test_requests_of_one_turn_share_a_batch(log: FakePartitionLog, take: Take) -> None:
    runtime = await serving(take(1))
    await asyncio.gather(*(runtime.call(commit(5, number)) for number in range(10)))
    assert len(log.batches) == 2
    assert parse_header(log.batches[1]).record_count == 10


async def test_a_new_owner_has_all_records_and_the_former_one_is_refused(
    log: FakePartitionLog, take: Take
) -> None:
    former = await serving(take(1))
    await former.call(commit(7))
    owner = await serving(take(2))
    assert await committed(owner) == [7]
    with pytest.raises(ServiceError, match="UNAVAILABLE"):
        await former.call(commit(8))
    assert former.phase is not ShardPhase.SERVING
    assert await committed(owner) == [7]


async def test_a_former_owner_tells_no_committed_offsets(log: FakePartitionLog, take: Take) -> None:
    former = await serving(take(1))
    await former.call(commit(7))
    owner = await serving(take(2))
    await owner.call(reset(3))
    with pytest.raises(ServiceError, match="UNAVAILABLE"):
        await committed(former)
    assert await committed(owner) == [3]


async def test_reads_of_one_turn_share_the_proof_of_ownership(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1))
    await runtime.call(commit(7))
    assert await asyncio.gather(*(committed(runtime) for _ in range(10))) == [[7]] * 10
    assert len(log.batches) == 3
    await runtime.call(commit(8))
    await runtime.close()
    assert await committed(await serving(take(1))) == [8]


async def test_a_repeated_commit_does_not_undo_a_reset(log: FakePartitionLog, take: Take) -> None:
    runtime = await serving(take(1))
    await runtime.call(commit(500, generation=0))
    await runtime.call(reset(40))
    (error,) = await runtime.call(commit(500, generation=0))  # a retry after a lost response
    assert error.reason == "INVALID_COMMIT_OFFSET"
    assert await committed(runtime) == [40]
    assert await runtime.call(commit(50, generation=1)) == [None]
    assert await committed(runtime) == [50]


async def test_a_write_whose_answer_was_lost_is_repeated_and_stored_once(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1))
    log.answers_to_lose = 2
    await runtime.call(commit(7))
    assert log.sent.count((1, 1)) == 3
    assert len(log.batches) == 2
    assert runtime.phase is ShardPhase.SERVING


async def test_writes_wait_while_the_log_has_no_leader(log: FakePartitionLog, take: Take) -> None:
    runtime = await serving(take(1))
    log.stop()
    waiting = asyncio.ensure_future(runtime.call(commit(7)))
    reading = asyncio.ensure_future(committed(runtime))
    await asyncio.sleep(0.02)
    # No reply before the record is stored.
    assert not waiting.done()
    assert not reading.done()
    log.restart()
    assert await waiting == [None]
    assert await reading == [7]


async def test_heartbeats_go_on_while_the_log_takes_no_commits(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1))
    joining = JoinRequest("h", "", 0, MemberMetadata(session_timeout_ms=60_000))
    beat = HeartbeatRequest("h", "m", 0, frozenset(), None, None, "")
    log.stop()
    joined = asyncio.ensure_future(
        runtime.call(lambda core, now: core.membership.join(joining, 1, now))
    )
    early = asyncio.ensure_future(
        runtime.call(lambda core, now: core.membership.heartbeat(beat, 1, now))
    )
    await asyncio.sleep(0.02)
    assert not joined.done()
    assert not early.done()  # the response would reveal a member that is not stored yet
    log.restart()
    await asyncio.gather(joined, early)
    log.stop()
    waiting = asyncio.ensure_future(runtime.call(commit(7)))
    await asyncio.sleep(0)
    async with asyncio.timeout(5):
        await runtime.call(lambda core, now: core.membership.heartbeat(beat, 1, now))
    assert not waiting.done()
    log.restart()
    assert await waiting == [None]


async def test_at_most_five_batches_are_in_flight_and_they_keep_their_order(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1))
    log.answering.clear()
    calls = []
    for offset in range(1, 20):
        calls.append(asyncio.ensure_future(runtime.call(commit(offset))))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
    await asyncio.sleep(0.02)
    assert log.in_flight_max == 5
    log.answering.set()
    await asyncio.gather(*calls)
    assert log.in_flight_max <= 5
    assert await committed(runtime) == [19]
    sequences = [parse_header(batch).base_sequence for batch in log.batches]
    assert sequences == sorted(sequences)


async def test_after_a_temporary_refusal_all_later_batches_are_sent_again(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1))
    log.refusals.extend(["NOT_ENOUGH_REPLICAS", "", "", "THROTTLED"])
    calls = []
    for offset in range(1, 6):
        calls.append(asyncio.ensure_future(runtime.call(commit(offset))))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
    await asyncio.gather(*calls)
    sequences = [parse_header(batch).base_sequence for batch in log.batches]
    assert sequences == list(range(len(sequences)))
    assert await committed(runtime) == [5]


async def test_a_definite_refusal_drops_the_shard_and_loads_it_again(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1))
    await runtime.call(commit(7))
    log.refusals.append("RECORD_TOO_LARGE")
    with pytest.raises(ServiceError, match="UNAVAILABLE"):
        await runtime.call(commit(8))
    await serving(runtime)
    assert await committed(runtime) == [7]
    # The same epoch continues at the end of the log. One of the batches was written for the read.
    await runtime.call(commit(9))
    assert [parse_header(batch).base_sequence for batch in log.batches] == [0, 1, 2, 3]


async def test_a_shard_that_failed_is_loaded_after_its_last_write_was_decided(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1))
    log.stop()
    waiting = asyncio.ensure_future(runtime.call(commit(7)))
    await asyncio.sleep(0.02)

    def broken(core: GroupShard, _: Any) -> GroupResult[None]:
        raise RuntimeError("as the test says")

    with pytest.raises(ServiceError, match="INTERNAL"):
        await runtime.call(broken)
    with pytest.raises(ServiceError, match="may have been stored"):
        await waiting
    await asyncio.sleep(0.02)
    assert runtime.phase is not ShardPhase.SERVING
    log.restart()
    assert await committed(await serving(runtime)) == [7]


async def test_changes_of_a_handler_that_fails_are_dropped(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1))
    await runtime.call(commit(7))

    def broken(core: GroupShard, _: Any) -> GroupResult[None]:
        GroupResultBuilder(core.state).emit(GroupMetadataRecord("half", GroupMetadata(5)))
        raise RuntimeError("as the test says")

    with pytest.raises(ServiceError, match="INTERNAL"):
        await runtime.call(broken)
    await serving(runtime)
    assert list(runtime.core.state.groups) == ["g"]
    assert await committed(runtime) == [7]


async def test_requests_are_refused_while_loading_without_a_session_and_when_closed(
    log: FakePartitionLog, take: Take
) -> None:
    session = [True]
    log.available = False
    runtime = take(1, in_session=lambda: session[0])
    with pytest.raises(ServiceError, match="COORDINATOR_LOADING"):
        await runtime.call(commit(1))
    log.available = True
    await serving(runtime)
    session[0] = False
    with pytest.raises(ServiceError, match="NOT_COORDINATOR"):
        await runtime.call(commit(1))
    session[0] = True
    await runtime.drain()
    with pytest.raises(ServiceError, match="NOT_COORDINATOR"):
        await runtime.call(commit(1))


async def test_giving_up_a_shard_fails_waiting_requests(log: FakePartitionLog, take: Take) -> None:
    runtime = await serving(take(1))
    log.answering.clear()
    sent = asyncio.ensure_future(runtime.call(commit(7)))
    await asyncio.sleep(0.01)
    await runtime.close()
    with pytest.raises(ServiceError, match="may have been stored"):
        await sent


async def test_records_waiting_for_the_log_are_limited(log: FakePartitionLog, take: Take) -> None:
    runtime = await serving(
        take(1, replace(CONFIG, shards=replace(CONFIG.shards, pending_bytes_max=300)))
    )
    log.stop()
    calls = [asyncio.ensure_future(runtime.call(commit(5, number))) for number in range(20)]
    await asyncio.sleep(0.01)
    assert any(call.done() and "THROTTLED" in str(call.exception()) for call in calls)
    log.restart()
    await asyncio.gather(*calls, return_exceptions=True)


async def test_drain_waits_until_everything_is_stored(log: FakePartitionLog, take: Take) -> None:
    runtime = await serving(take(1))
    log.answering.clear()
    sent = asyncio.ensure_future(runtime.call(commit(7)))
    await asyncio.sleep(0.01)
    draining = asyncio.ensure_future(runtime.drain())
    await asyncio.sleep(0.01)
    assert not draining.done()
    log.answering.set()
    await draining
    assert await sent == [None]


async def test_what_changes_in_the_cluster_is_not_missed_without_a_session(
    log: FakePartitionLog, take: Take
) -> None:
    """The shard is notified of each change only once."""
    session = [True]
    runtime = take(1, in_session=lambda: session[0])
    await serving(runtime)
    session[0] = False
    told = []
    runtime.change(lambda core, _: told.append(core) or GroupResult(None))
    assert told == [runtime.core]


async def test_a_held_request_is_answered_once_stored_or_fails_with_the_shard(
    log: FakePartitionLog, take: Take
) -> None:
    runtime = await serving(take(1, replace(CONFIG, classic_gathering_ms=1)))
    metadata = MemberMetadata(session_timeout_ms=60_000, rebalance_timeout_ms=60_000)

    def join(name: str) -> asyncio.Task[Any]:
        member = ClassicMember(replace(metadata, instance_id=name), (("range", b""),))
        request = ClassicJoin("g", "", "consumer", member)
        return asyncio.create_task(
            runtime.hold(lambda ticket: lambda core, now: core.classic.join(request, ticket, now))
        )

    log.answering.clear()
    first = join("a")
    async with asyncio.timeout(5):
        while not any(group.group_epoch for group in runtime.core.state.groups.values()):  # noqa: ASYNC110
            await asyncio.sleep(0.001)
    assert not (await asyncio.wait([first], timeout=0.02))[0]
    log.answering.set()
    assert (await first).generation == 1
    second = join("b")
    await asyncio.sleep(0)
    await committed(runtime)
    await runtime.close()
    with pytest.raises(ServiceError, match="released the shard"):
        await second
