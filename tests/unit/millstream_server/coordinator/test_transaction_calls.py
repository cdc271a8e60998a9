"""A coordinator gives no final answer after it has lost its shard, or while a backup holds it."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from millstream.v1 import transaction_service_pb2 as public_pb
from millstream.v1.errors_pb2 import RETRY_ADVICE_NEVER
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as controller_pb
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_server.coordinator.shards.runtime import ShardPhase
from millstream_server.coordinator.transactions.calls import TransactionCalls
from millstream_server.coordinator.transactions.config import TransactionConfig
from millstream_server.coordinator.transactions.runtime import TransactionRuntime
from millstream_server.coordinator.transactions.shard import TransactionShard
from millstream_server.runtime.system.production import SystemClock
from tests.fakes.coordinator_node import QUICK, CoordinatorCluster

CONFIG = TransactionConfig(completion_wait_ms=60_000)


class Owner:
    """A coordinator that never learns that it has lost its shard."""

    def __init__(self, cluster, shard_epoch):
        lease = replace(cluster.metadata.image.shards[0], shard_epoch=shard_epoch)
        self.markers_written = asyncio.Event()
        self.markers_written.set()
        self.runtime = TransactionRuntime(
            lease,
            1,
            cluster.logs.shard(0),
            SimpleNamespace(deliver=lambda *_: self.markers_written.wait()),
            Counter(),
            config=QUICK.shards,
            clock=SystemClock(),
            new_state=partial(TransactionShard, CONFIG),
            in_session=lambda: True,
        )
        allocated = controller_pb.ExecuteResponse(allocate_producer_id={"producer_id": 7})
        plane = SimpleNamespace(
            image=SimpleNamespace(shard_of_group=lambda _: 0, transaction_shards=(lease,)),
            execute=lambda *_, **__: asyncio.sleep(0, allocated),
        )
        shards = SimpleNamespace(shard=lambda *_: self.runtime, serving=lambda: [self.runtime])
        self._answer = TransactionCalls(1, CONFIG, plane, shards, SystemClock()).answer

    async def init(self):
        request = public_pb.InitTransactionsRequest(transactional_id="t", timeout_ms=600_000)
        return (await self._answer("InitProducer", request)).producer

    async def join(self, producer):
        request = pb.JoinTransactionRequest(transactional_id="t", producer=producer, group_id="g")
        return (await self._answer("Join", request)).number

    async def commit_as_kafka_client(self, producer):
        request = {"transactional_id": "t", "producer": producer, "commit": True}
        await self._answer("End", pb.EndRequest(request=request, keep_epoch=True))

    async def hold(self, timeout_ms=60_000):
        request = pb.HoldCommitsRequest(hold_id=b"h", shard_epochs={0: 1}, timeout_ms=timeout_ms)
        return await self._answer("HoldCommits", request)

    async def release(self):
        await self._answer("ReleaseCommits", pb.ReleaseCommitsRequest(hold_id=b"h", shards=[0]))


@asynccontextmanager
async def owner_in(cluster, shard_epoch):
    owner = Owner(cluster, shard_epoch)
    try:
        async with asyncio.timeout(60):
            while owner.runtime.phase is not ShardPhase.SERVING:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
            yield owner
    finally:
        await owner.runtime.close()


async def reason_of(call):
    with pytest.raises(ServiceError) as raised:
        await call
    return raised.value.reason


async def test_only_the_current_owner_reports_a_producer_as_fenced():
    cluster = CoordinatorCluster()
    async with owner_in(cluster, 1) as former:
        replaced = await former.init()
        async with owner_in(cluster, 2) as current:
            running = await current.init()
            assert (await reason_of(former.join(running))).retry != RETRY_ADVICE_NEVER
            assert await reason_of(current.join(replaced)) is Reason.PRODUCER_FENCED


async def test_a_former_owner_does_not_take_a_later_commit_for_a_retry():
    cluster = CoordinatorCluster()
    async with owner_in(cluster, 1) as former:
        producer = await former.init()
        await former.join(producer)
        await former.commit_as_kafka_client(producer)
        await former.runtime.wait_for_markers("t", 60)
        await former.commit_as_kafka_client(producer)
        async with owner_in(cluster, 2) as current:
            await current.join(producer)
            reason = await reason_of(former.commit_as_kafka_client(producer))
            assert reason.retry != RETRY_ADVICE_NEVER


async def test_a_hold_delays_a_commit_and_the_requests_that_follow_it():
    async with owner_in(CoordinatorCluster(), 1) as owner:
        await owner.hold()
        await owner.join(producer := await owner.init())
        requests = asyncio.gather(owner.commit_as_kafka_client(producer), owner.join(producer))
        await asyncio.sleep(0.01)
        assert not (await owner.hold()).offsets_ms
        await owner.release()
        assert await requests == [None, 2]
        assert (await owner.hold()).offsets_ms


async def test_a_hold_expires_and_its_release_then_fails():
    async with owner_in(CoordinatorCluster(), 1) as owner:
        await owner.join(producer := await owner.init())
        await owner.hold(timeout_ms=10)
        await owner.commit_as_kafka_client(producer)
        assert await reason_of(owner.release()) is Reason.UNAVAILABLE


async def test_a_hold_needs_the_markers_of_a_decision_that_is_not_stored_yet():
    async with owner_in(CoordinatorCluster(), 1) as owner:
        await owner.join(producer := await owner.init())
        owner.markers_written.clear()
        commit, hold = owner.commit_as_kafka_client(producer), reason_of(owner.hold(timeout_ms=10))
        assert await asyncio.gather(commit, hold) == [None, Reason.UNAVAILABLE]
