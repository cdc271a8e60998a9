"""The shard runtime runs a state machine that has nothing to do with groups."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import fields

from millstream_metadata.image import ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator import groups
from millstream_server.coordinator.shards.config import ShardConfig, ShardEvents, ShardKind
from millstream_server.coordinator.shards.log_interfaces import LogUnavailable
from millstream_server.coordinator.shards.runtime import ShardPhase, ShardRuntime
from millstream_server.coordinator.shards.state_machine import RecordCodec, ShardResult
from millstream_server.runtime.system.production import SystemClock
from tests.fakes.partition_log import FakePartitionLog
from tests.waiting import until

COUNTERS = ShardKind(
    topic="__counters",
    leases=lambda image: (),
    codec=RecordCodec(lambda total: (b"total", b"%d" % total), lambda key, value: int(value)),
    events=ShardEvents(*(field.name for field in fields(ShardEvents))),
)


class Counter:
    """A total that cannot become negative, and that a timer can reset."""

    def __init__(self):
        self.total = 0
        self.total_when_loaded = None
        self.reset_ms = None
        self.reset_ticket = None

    def apply(self, record):
        self.total = record

    def loaded(self, now):
        self.total_when_loaded = self.total
        return ShardResult(None)

    def next_timer_ms(self):
        return self.reset_ms

    def fire(self, now):
        if self.reset_ms is not None and self.reset_ms <= now.monotonic_ms:
            before, self.reset_ms = self.total, None
            self.apply(0)
            yield ShardResult(None, [0], answers=[(self.reset_ticket, before)])

    def add(self, amount):
        if self.total + amount < 0:
            raise ServiceError(Reason.INVALID_REQUEST, "the total would be negative")
        self.apply(self.total + amount)
        return ShardResult(self.total, [self.total])

    def reset_soon(self, ticket, now):
        self.reset_ms, self.reset_ticket = now.monotonic_ms + 1, ticket
        return ShardResult(None)


@pytest.fixture
def log():
    return FakePartitionLog()


@pytest.fixture
async def take(log):
    runtimes = []

    async def one(epoch):
        runtime = ShardRuntime(
            COUNTERS,
            ShardLease(0, 1, epoch, 9000),
            1,
            log,
            config=ShardConfig(log_retry_ms=1),
            clock=SystemClock(),
            new_state=Counter,
            in_session=lambda: True,
        )
        runtimes.append(runtime)
        await until(lambda: runtime.phase is ShardPhase.SERVING)
        return runtime

    yield one
    for runtime in runtimes:
        await runtime.close()


def add(amount):
    return lambda counter, _: counter.add(amount)


async def test_a_new_owner_replays_the_records_and_fences_the_former_owner(take):
    former = await take(1)
    assert [await former.call(add(2)), await former.call(add(3))] == [2, 5]
    owner = await take(2)
    assert owner.core.total_when_loaded == 5
    with pytest.raises(ServiceError, match="UNAVAILABLE"):
        await former.call(add(100))
    assert await owner.call(add(1)) == 6


async def test_an_interrupted_replay_forgets_what_compaction_has_removed_since(
    log, take, monkeypatch
):
    await (await take(1)).call(add(7))
    read = log.read

    async def read_until_compaction(offset):
        async for chunk in read(offset):
            yield chunk
            if chunk.batches[0] is log.batches[1]:
                break
        del log.batches[1]  # It was deleted by a record that this replay has not seen.
        monkeypatch.setattr(log, "read", read)
        raise LogUnavailable("the leader has changed")

    monkeypatch.setattr(log, "read", read_until_compaction)
    assert (await take(2)).core.total_when_loaded == 0


async def test_a_timer_stores_records_and_responds_to_a_held_request(take):
    runtime = await take(1)
    await runtime.call(add(7))
    assert await runtime.hold(lambda ticket: lambda core, now: core.reset_soon(ticket, now)) == 7
    assert (await take(2)).core.total == 0


async def test_the_error_of_a_handler_waits_until_earlier_records_are_stored(log, take):
    runtime = await take(1)
    log.answering.clear()
    accepted, rejected = (asyncio.create_task(runtime.call(add(n))) for n in (1, -2))
    await until(lambda: len(log.batches) == 2)
    assert not rejected.done()
    log.answering.set()
    assert await accepted == 1
    with pytest.raises(ServiceError, match="INVALID_REQUEST"):
        await rejected


def test_group_handlers_do_not_use_the_reasons_after_which_callers_retry():
    for path in Path(groups.__file__).parent.rglob("*.py"):
        for reason in (Reason.NOT_COORDINATOR, Reason.COORDINATOR_LOADING):
            assert f"Reason.{reason}" not in path.read_text(), path
