"""Clients follow a node to its new address, even if the old address still responds."""

import asyncio
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from millstream import AsyncAdmin, AsyncProducer, UnavailableError
from millstream._producer import dispatcher
from tests.fakes import consuming, fetch_broker
from tests.fakes.broker import FakeBroker, FakeCluster, Fault
from tests.waiting import LIMIT_S, until

HOUR_MS = 3_600_000
VALUES = [b"%d" % number for number in range(50)]


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    """Node 2 leads partition 1 of the topic."""
    with FakeCluster(2) as running:
        running.create_topic("t", 2)
        yield running


def producer_of(cluster: FakeCluster, **more: Any) -> AsyncProducer:
    """Return a producer whose timeouts are too long to close a stream during a test."""
    return AsyncProducer(
        bootstrap_servers=cluster.brokers[0].address,
        retry_backoff_ms=10,
        batch_size=200,
        request_timeout_ms=HOUR_MS,
        delivery_timeout_ms=2 * HOUR_MS,
        **more,
    )


async def send(producer: AsyncProducer, values: list[bytes]) -> list[Any]:
    return [await producer.send("t", value, partition=1) for value in values]


async def offsets_of(producer: AsyncProducer, receipts: list[Any]) -> list[int]:
    try:
        async with asyncio.timeout(LIMIT_S):
            return [(await receipt).offset for receipt in receipts]
    except TimeoutError:
        producer.purge()  # or closing would wait for the records
        raise


async def advertise(cluster: FakeCluster, producer: AsyncProducer, port: int) -> None:
    """Change the advertised port of node 2, and wait until the producer knows it."""
    cluster.brokers[1].advertised_port = port
    cluster.bump()
    await until(lambda: producer._client.cluster.nodes[2].port == port)


async def test_a_producer_leaves_an_old_address_that_belongs_to_another_node(
    cluster: FakeCluster,
) -> None:
    first, second = cluster.brokers
    second.advertised_port = first.port
    async with producer_of(cluster) as producer:
        receipts = await send(producer, VALUES)
        await until(lambda: cluster.produce_requests > 0)
        await advertise(cluster, producer, second.port)
        assert await offsets_of(producer, receipts) == list(range(50))
    assert cluster.values("t", 1) == VALUES


async def test_a_producer_follows_two_nodes_that_swap_their_addresses(cluster: FakeCluster) -> None:
    first, second = cluster.brokers
    async with producer_of(cluster) as producer:
        await producer.send_and_wait("t", VALUES[0], partition=1)
        with cluster.lock:
            first.node_id, second.node_id = 2, 1
            cluster.bump()
        await until(lambda: producer._client.cluster.nodes[2].port == first.port)
        assert await offsets_of(producer, await send(producer, VALUES[1:])) == list(range(1, 50))
    assert cluster.values("t", 1) == VALUES


@pytest.fixture
def new_port(cluster: FakeCluster) -> Iterator[int]:
    """A second port on which node 2 serves."""
    server = FakeBroker(cluster, 2)
    server.start()
    yield server.port
    server.stop()


async def test_a_producer_waits_for_responses_from_the_old_address_to_avoid_duplicates(
    cluster: FakeCluster, new_port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dispatcher, "OVERDUE_MS", HOUR_MS)
    respond = threading.Event()
    cluster.script("t", 1, Fault(append=True, hold=respond))
    async with producer_of(cluster, enable_idempotence=False) as producer:
        receipts = await send(producer, VALUES[:1])
        await until(lambda: bool(cluster.values("t", 1)))
        await advertise(cluster, producer, new_port)
        receipts += await send(producer, VALUES[1:])
        respond.set()
        assert await offsets_of(producer, receipts) == list(range(50))
        await until(lambda: not cluster.brokers[1].streams)
    assert cluster.values("t", 1) == VALUES


async def test_a_producer_retries_at_the_new_address_if_the_old_one_does_not_respond(
    cluster: FakeCluster, new_port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dispatcher, "OVERDUE_MS", 0)
    respond = threading.Event()
    cluster.script("t", 1, Fault(append=True, hold=respond))
    async with producer_of(cluster) as producer:
        receipts = await send(producer, VALUES[:1])
        await until(lambda: bool(cluster.values("t", 1)))
        await advertise(cluster, producer, new_port)
        receipts += await send(producer, VALUES[1:])
        assert await offsets_of(producer, receipts) == list(range(50))
    respond.set()
    assert cluster.values("t", 1) == VALUES
    assert cluster.log("t", 1).duplicates == 1


async def test_a_consumer_continues_at_its_position_at_the_new_address() -> None:
    async with (
        fetch_broker.FakeBroker({"logs": 1}) as old,
        fetch_broker.FakeBroker({"logs": 1}) as new,
    ):
        consuming.fill(old, batches=2)
        consuming.fill(new, batches=4)
        async with consuming.consumer(old, "logs") as reader:
            records = await consuming.read(reader, 10)
            old.log("logs").failures += ["NOT_LEADER"] * 10_000
            old.advertised = new.address
            old.metadata_changed()
            records += await consuming.read(reader, 10)
    assert [record.offset for record in records] == list(range(20))
    assert consuming.asked(new)[0].offset == 10


async def call_stopped_node(cluster: FakeCluster, admin: AsyncAdmin) -> asyncio.Task[Any]:
    """Stop node 2, and return a call to it that has tried its address."""
    await asyncio.to_thread(cluster.brokers[1].stop)
    admin._client.addresses.current = lambda: cluster.brokers[0].address
    call = asyncio.create_task(admin.describe_log_dirs([2]))
    await until(lambda: cluster.brokers[1].address in admin._client._channels)
    return call


async def test_an_admin_call_follows_a_node_that_restarts_at_a_new_address(
    cluster: FakeCluster, new_port: int
) -> None:
    async with AsyncAdmin(bootstrap_servers=cluster.brokers[0].address) as admin:
        call = await call_stopped_node(cluster, admin)
        cluster.brokers[1].advertised_port = new_port
        cluster.bump()
        assert [log_dir.node_id for log_dir in await call] == [2]


async def test_an_admin_call_stops_waiting_for_an_unregistered_node(cluster: FakeCluster) -> None:
    async with AsyncAdmin(bootstrap_servers=cluster.brokers[0].address) as admin:
        call = await call_stopped_node(cluster, admin)
        cluster.brokers.pop()
        cluster.bump()
        admin._client.use_topic("t")  # The fake reports a removed node only to a new watch.
        with pytest.raises(UnavailableError, match="node 2 was unregistered"):
            await call
