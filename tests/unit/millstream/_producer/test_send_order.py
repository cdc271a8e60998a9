"""The concurrent sends of an asyncio program are stored in the order in which they started."""

import asyncio
import random
import threading
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from millstream import (
    Admin,
    AsyncProducer,
    BufferFullError,
    NewTopic,
    RecordTooLargeError,
    Topic,
)
from millstream.testing import Cluster
from tests.fakes.broker import FakeCluster, Fault
from tests.waiting import until

SMALL_BUFFER = {"buffer_memory": 16_384, "batch_size": 4_096}


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster() as running:
        running.create_topic("t")
        running.create_topic("other")
        yield running


@pytest.mark.parametrize("seed", range(3))
async def test_sends_keep_their_order_in_a_full_buffer_while_some_are_cancelled(cluster, seed):
    chance = random.Random(seed)
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap, **SMALL_BUFFER) as producer:
        tasks = []
        for number in range(400):
            value = (b"%d" % number).ljust(chance.choice((10, 10, 10, 9_000)))
            is_many = chance.random() < 0.1
            send = producer.send_many("t", [value]) if is_many else producer.send("t", value)
            tasks.append(asyncio.create_task(send))
            if chance.random() < 0.2:
                await asyncio.sleep(0)
                chance.choice(tasks[-30:]).cancel()
        await asyncio.wait(tasks)
        assert not producer._order.lines
    stored = list(map(int, cluster.values("t")))
    assert stored == sorted(set(stored))
    assert set(stored) >= {number for number, task in enumerate(tasks) if not task.cancelled()}


@pytest.mark.parametrize("turns", range(3))
async def test_the_line_moves_on_if_a_send_is_cancelled_when_its_turn_comes(cluster, turns):
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap) as producer:
        first = asyncio.create_task(producer.send("t", b"first"))
        second = asyncio.create_task(producer.send_many("t", []))
        third = asyncio.create_task(producer.send("t", b"third"))
        await asyncio.sleep(0)
        first.cancel()
        for _ in range(turns):
            await asyncio.sleep(0)
        second.cancel()
        await third
    assert cluster.values("t") == [b"third"]


async def test_a_waiting_send_raises_its_own_error(cluster):
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap) as producer:
        sends = [producer.send("t", value) for value in (b"a", bytes(2_000_000), b"c")]
        results = await asyncio.gather(*sends, return_exceptions=True)
    assert isinstance(results[1], RecordTooLargeError)
    assert cluster.values("t") == [b"a", b"c"]


async def test_a_waiting_send_holds_back_only_its_own_topic(cluster):
    cluster.always = Fault(append=True, hold=threading.Event())
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap, **SMALL_BUFFER) as producer:
        await producer.send("t", bytes(10_000))
        waiting = asyncio.create_task(producer.send("t", bytes(10_000)))
        await until(lambda: producer._dispatcher.memory_waiters)
        with pytest.raises(BufferFullError, match="earlier sends"):
            producer.send_nowait("t", b"would fit")
        await producer.send("other", b"fits")
        cluster.always.hold.set()
        await waiting


async def test_tasks_that_send_in_a_loop_stop_waiting_for_each_other(cluster):
    async def send_twice() -> bool:
        await producer.send("t", b"waits for the metadata")
        is_waiting = bool(producer._order.lines)
        await producer.send("t", b"v")
        return is_waiting

    async with AsyncProducer(bootstrap_servers=cluster.bootstrap) as producer:
        assert not any(await asyncio.gather(*(send_twice() for _ in range(5))))


@dataclass
class Order:
    id: int


@pytest.mark.slow
async def test_sends_keep_their_order_while_one_waits_for_a_schema_or_the_retention():
    with Cluster() as running:
        with Admin(bootstrap_servers=running.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("orders", 1)])
        async with AsyncProducer(bootstrap_servers=running.bootstrap_servers) as producer:
            await producer.partitions_for("orders")
            stored = await asyncio.gather(
                producer.send_and_wait(Topic("orders", Order), Order(1)),
                producer.send_and_wait("orders", b"plain"),
                producer.send_and_wait("orders", b"delayed", delay=1),
                producer.send_and_wait("orders", b"plain"),
            )
    assert [metadata.offset for metadata in stored] == [0, 1, 2, 3]
