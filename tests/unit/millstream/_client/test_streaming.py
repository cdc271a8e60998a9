"""The request queue of a stream, and clients whose application supplies grpcio's channels."""

import asyncio
from collections.abc import Callable

import grpc.aio
import pytest

from millstream import AsyncProducer
from millstream._client.streaming import RequestQueue
from tests.fakes import consuming
from tests.fakes.broker import FakeCluster


class _Call:
    """A call that is full after every second request."""

    def __init__(self) -> None:
        self.written: list[int] = []
        self.drain: Callable[[], None] = lambda: None

    async def wait_for_connection(self) -> None:
        pass

    def write_now(self, request: int) -> bool:
        self.written.append(request)
        return len(self.written) % 2 == 1

    def when_drained(self, callback: Callable[[], None]) -> None:
        self.drain = callback


async def test_requests_wait_in_order_for_the_connection_and_for_space() -> None:
    call, reported = _Call(), []
    requests = RequestQueue(reported.append)
    for number in range(3):
        requests.send(number)
    await requests.connect(call)
    requests.send(3)
    assert (call.written, reported) == ([0, 1], [0])
    call.drain()
    assert (call.written, reported) == ([0, 1, 2, 3], [0, 1, 2])
    assert not requests.drained.is_set()
    call.drain()
    requests.send(4)
    assert call.written == reported == [0, 1, 2, 3, 4]
    assert requests.drained.is_set()


@pytest.mark.parametrize("acks", [0, -1])
async def test_a_producer_works_with_the_channels_of_grpcio(acks: int) -> None:
    values = [b"%d" % number for number in range(200)]
    with FakeCluster(1) as cluster:
        cluster.create_topic("t", 1)
        async with AsyncProducer(
            bootstrap_servers=cluster.bootstrap,
            open_channel=grpc.aio.insecure_channel,
            batch_size=200,
            acks=acks,
        ) as producer:
            await (await producer.send_many("t", values))
            async with asyncio.timeout(10):
                while cluster.values("t", 0) != values:  # noqa: ASYNC110 - another thread appends
                    await asyncio.sleep(0.01)


async def test_a_group_member_works_with_the_channels_of_grpcio() -> None:
    async with consuming.cluster() as broker:
        total = consuming.fill(broker)
        async with consuming.consumer(
            broker, "logs", group_id="g", open_channel=grpc.aio.insecure_channel
        ) as reader:
            assert len(await reader.consume(total, 10)) == total
            await reader.commit()
        assert broker.coordinator is not None
        assert sum(one.offset for one in broker.coordinator.committed.values()) == total
