"""Consumers of the fake broker, and common test operations on them."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from millstream._client.offsets import TopicPartition
from millstream._consumer.async_consumer import AsyncConsumer
from millstream._fetch.records import ConsumerRecord
from tests.fakes.coordinator import FakeCoordinator
from tests.fakes.fetch_broker import FakeBroker
from tests.waiting import LIMIT_S

P0, P1, P2 = (TopicPartition("logs", number) for number in range(3))


@asynccontextmanager
async def cluster(partitions: int = 3) -> AsyncIterator[FakeBroker]:
    """A fake broker with a coordinator; double ownership fails the test at the end."""
    coordinator = FakeCoordinator()
    async with FakeBroker({"logs": partitions}, coordinator) as broker:
        coordinator.partitions = lambda: [
            (log.topic, log.topic_id, log.partition) for log in broker.logs.values()
        ]
        yield broker
        assert coordinator.violations == []


def consumer(broker: FakeBroker, *topics: str, **config: Any) -> AsyncConsumer:
    """Return an AsyncConsumer for the fake broker, with short timeouts."""
    settings = {
        "bootstrap_servers": broker.address,
        "auto_offset_reset": "earliest",
        "retry_backoff_ms": 10,
        "request_timeout_ms": 5_000,
        "default_api_timeout_ms": 5_000,
        **config,
    }
    return AsyncConsumer(*topics, **settings)


def fill(broker: FakeBroker, batches: int = 4, size: int = 5) -> int:
    """Append batches of numbered values to every partition, and return the number of records."""
    for log in broker.logs.values():
        for _ in range(batches):
            log.append([b"%d" % (log.end + index) for index in range(size)])
    broker.wake()
    return batches * size * len(broker.logs)


async def read(reader: AsyncConsumer, count: int) -> list[ConsumerRecord]:
    """Read at least ``count`` records."""
    out: list[ConsumerRecord] = []
    async with asyncio.timeout(LIMIT_S):
        while len(out) < count:
            for records in (await reader.getmany(timeout_ms=200)).values():
                out += records
    return out


async def poll_until(reader: AsyncConsumer, condition: Callable[[], bool]) -> None:
    """Keep polling a quiet topic: a consumer calls its listener only in a poll."""
    async with asyncio.timeout(LIMIT_S):
        while not condition():
            await reader.getmany(timeout_ms=10)


def asked(broker: FakeBroker) -> list[Any]:
    """Return every fetch position that was requested."""
    return [position for request in broker.requests for position in request.positions]


def check_order(records: list[ConsumerRecord]) -> None:
    """Assert that each partition's records have no gaps or duplicates, and the expected values."""
    following: dict[int, int] = {}
    for record in records:
        expected = following.setdefault(record.partition, record.offset)
        assert record.offset == expected
        assert record.value == b"%d" % record.offset
        following[record.partition] += 1
