"""A former owner of a shard, whose image does not show the new lease yet, gives no final answer."""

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
        self.runtime = TransactionRuntime(
            lease,
            1,
            cluster.logs.shard(0),
            SimpleNamespace(deliver=lambda *_: asyncio.sleep(0)),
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
        shards = SimpleNamespace(shard=lambda *_: self.runtime)
        self._answer = TransactionCalls(1, CONFIG, plane, shards).answer

    async def init(self):
        request = public_pb.InitTransactionsRequest(transactional_id="t", timeout_ms=600_000)
        return (await self._answer("InitProducer", request)).producer

    async def join(self, producer):
        request = pb.JoinTransactionRequest(transactional_id="t", producer=producer, group_id="g")
        await self._answer("Join", request)

    async def commit_as_kafka_client(self, producer):
        request = {"transactional_id": "t", "producer": producer, "commit": True}
        await self._answer("End", pb.EndRequest(request=request, keep_epoch=True))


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
