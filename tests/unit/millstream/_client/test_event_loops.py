"""Asyncio clients that outlive their event loop, and brokers that cannot be reached."""

import asyncio
import logging
import time
from collections.abc import Iterator

import pytest

from millstream import (
    AsyncAdmin,
    AsyncConsumer,
    AsyncProducer,
    Consumer,
    InvalidRequestError,
    MillstreamError,
    UnavailableError,
)
from tests.fakes.broker import FakeCluster
from tests.waiting import until

NOWHERE = "127.0.0.1:1"


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(1) as running:
        running.create_topic("t", 1)
        yield running


def test_a_producer_knows_its_loop(cluster: FakeCluster) -> None:
    producer = AsyncProducer(bootstrap_servers=cluster.bootstrap)

    async def first() -> None:
        await producer.start()
        await producer.send_and_wait("t", b"1")
        await producer.send("t", b"cut off by the end of the loop")

    async def second() -> None:
        for use in (
            producer.send("t", b"2"),
            producer.send_many("t", [b"2"]),
            producer.flush(),
            producer.partitions_for("t"),
        ):
            with pytest.raises(InvalidRequestError, match="belongs to another event loop"):
                await use
        with pytest.raises(InvalidRequestError, match="belongs to another event loop"):
            producer.send_nowait("t", b"2")
        with pytest.raises(MillstreamError, match="PURGED: 1 record failed"):
            await producer.close()
        with pytest.raises(MillstreamError, match="closed"):
            await producer.send("t", b"3")

    asyncio.run(first())
    asyncio.run(second())


async def test_a_producer_takes_records_from_the_event_loops_of_other_threads(
    cluster: FakeCluster,
) -> None:
    limits = {"buffer_memory": 20_000, "batch_size": 5_000}
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap, **limits) as producer:

        async def elsewhere() -> list[int]:
            sent = [await producer.send("t", bytes(1_000)) for _ in range(50)]
            with pytest.raises(InvalidRequestError, match="belongs to another event loop"):
                await producer.flush()
            return [(await one).offset for one in sent]

        offsets = await asyncio.gather(
            asyncio.to_thread(asyncio.run, elsewhere()),
            asyncio.to_thread(asyncio.run, elsewhere()),
            send_50(producer),
        )
        assert sorted(one for some in offsets for one in some) == [*range(150)]
        assert all(some == sorted(some) for some in offsets)


async def send_50(producer: AsyncProducer) -> list[int]:
    return [(await producer.send_and_wait("t", b"x")).offset for _ in range(50)]


def test_a_consumer_and_an_admin_client_know_theirs(cluster: FakeCluster) -> None:
    consumer = AsyncConsumer("t", bootstrap_servers=cluster.bootstrap)
    admin = AsyncAdmin(bootstrap_servers=cluster.bootstrap)

    async def first() -> None:
        await consumer.start()
        await admin.start()

    async def second() -> None:
        with pytest.raises(InvalidRequestError, match="belongs to another event loop"):
            await consumer.poll(1)
        with pytest.raises(InvalidRequestError, match="belongs to another event loop"):
            await admin.list_topics()
        await consumer.close()
        await admin.close()

    asyncio.run(first())
    asyncio.run(second())


async def test_what_cannot_be_reached_is_told_once_and_at_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    producer = AsyncProducer(bootstrap_servers=NOWHERE, default_api_timeout_ms=3_000)
    with caplog.at_level(logging.INFO, "millstream"):
        starting = asyncio.create_task(producer.start())
        await until(lambda: "no broker can be reached" in caplog.text)
        assert not starting.done()
        assert NOWHERE in caplog.text
        with pytest.raises(UnavailableError, match=NOWHERE):
            await starting
        assert caplog.text.count("no broker can be reached") == 1


def test_a_poll_keeps_its_time_out_without_a_broker() -> None:
    consumer = Consumer("t", bootstrap_servers=NOWHERE)
    began = time.monotonic()
    assert consumer.poll(0.3) is None
    assert consumer.getmany(timeout_ms=100) == {}
    with pytest.raises(UnavailableError):
        consumer.commit(timeout_ms=100)
    assert time.monotonic() - began < 20  # by itself it would be a minute each
    consumer.close()
