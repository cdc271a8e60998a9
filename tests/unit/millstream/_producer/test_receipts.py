"""Receipts where asyncio and concurrent.futures expect futures, and failures that nobody sees."""

import asyncio
import concurrent.futures
from collections.abc import Iterator

import pytest

from millstream import AsyncProducer, Producer, RecordTooLargeError
from tests.fakes.broker import FakeCluster


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(1) as running:
        running.create_topic("t", 1)
        yield running


async def test_asyncio_takes_receipts_for_futures(cluster: FakeCluster) -> None:
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap) as producer:
        receipts = [await producer.send("t", b"%d" % number) for number in range(5)]
        with pytest.raises(asyncio.InvalidStateError):
            receipts[0].exception()
        done, pending = await asyncio.wait(receipts, timeout=10)
        assert (done, pending) == (set(receipts), set())
        assert [one.exception() for one in done] == [None] * 5
        assert [one.offset for one in await asyncio.gather(*receipts)] == [0, 1, 2, 3, 4]
        for each in asyncio.as_completed(receipts):
            await each
        assert (await asyncio.wait_for(receipts[2], 1)).offset == 2
        assert not receipts[2].cancel()
        assert not receipts[2].cancelled()


async def test_callbacks_get_the_receipt_once_unless_they_are_removed(
    cluster: FakeCluster,
) -> None:
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap) as producer:
        told: list[object] = []
        removed: list[object] = []
        receipt = await producer.send("t", b"x")
        receipt.add_done_callback(told.append)
        receipt.add_done_callback(removed.append)
        assert receipt.remove_done_callback(removed.append) == 1
        await receipt
        receipt.add_done_callback(told.append)
        await asyncio.sleep(0.01)
        assert told == [receipt, receipt]
        assert removed == []


def test_blocking_receipts_make_futures_for_those_who_ask(cluster: FakeCluster) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap) as producer:
        receipts = [producer.send("t", b"%d" % number) for number in range(3)]
        done, _ = concurrent.futures.wait([one.future() for one in receipts], 10)
        assert sorted(one.result().offset or 0 for one in done) == [0, 1, 2]
        with pytest.raises(AttributeError, match=r"receipt\.future\(\)"):
            concurrent.futures.wait(receipts)  # type: ignore[arg-type]


def test_a_refused_record_leaves_nothing_behind(cluster: FakeCluster) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap, max_request_size=2_000) as producer:
        for _ in range(3):
            with pytest.raises(RecordTooLargeError):
                producer.send("t", b"x" * 3_000)
        assert len(producer) == 0
        assert producer.send_and_wait("t", b"y").offset == 0
