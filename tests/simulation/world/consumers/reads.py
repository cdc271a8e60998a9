"""Every call that returns records, with random arguments. ``async for`` is in ``program.py``."""

from collections.abc import Awaitable, Callable, Iterable
from random import Random
from typing import Any

from millstream import AsyncConsumer, ConsumerBatch, ConsumerRecord
from tests.simulation.world.group_history import Place

Offsets = dict[Place, list[int]]
_TIMEOUTS_S = (0.0, 0.05, 0.3, 1.0, 2.5, None)


def offsets_of(items: Iterable[ConsumerRecord | ConsumerBatch | None]) -> Offsets:
    """Return the offsets of records or batches, by partition."""
    found: Offsets = {}
    for item in items:
        if item is not None:
            offsets = item.offsets if isinstance(item, ConsumerBatch) else (item.offset,)
            found.setdefault((item.topic, item.partition), []).extend(offsets)
    return found


class Reads:
    """Each method makes one call, and returns the offsets that it has received."""

    def __init__(self, consumer: AsyncConsumer, random: Random) -> None:
        self._consumer = consumer
        self._random = random
        # The latest record of each partition that a call has returned as an object.
        self.records: dict[Place, ConsumerRecord] = {}
        self.all: dict[str, Callable[[], Awaitable[Offsets]]] = {
            "anext": self._anext,
            "getone": self._getone,
            "poll": self._poll,
            "getmany": self.getmany,
            "consume_few": lambda: self._consume(random.choice((1, 2, 5))),
            "consume_many": lambda: self._consume(random.choice((20, 1_000))),
            "consume_batch": self._consume_batch,
            "consume_batches": self._consume_batches,
            "consume_arrow": self._consume_arrow,
        }

    def keep(self, records: list[ConsumerRecord]) -> Offsets:
        """Remember records for later commits and seeks, and return their offsets."""
        self.records.update(((one.topic, one.partition), one) for one in records)
        return offsets_of(records)

    def _timeout_s(self) -> float | None:
        return self._random.choice(_TIMEOUTS_S)

    async def _anext(self) -> Offsets:
        return self.keep([await anext(self._consumer)])

    async def _getone(self) -> Offsets:
        return self.keep([await self._consumer.getone()])

    async def _poll(self) -> Offsets:
        record = await self._consumer.poll(self._timeout_s())
        return self.keep([] if record is None else [record])

    async def getmany(self) -> Offsets:
        """Read with a timeout."""
        taken = await self._consumer.getmany(
            timeout_ms=self._random.choice((0, 300, 1_000)),
            max_records=self._random.choice((None, 1, 7)),
        )
        return self.keep([record for records in taken.values() for record in records])

    async def _consume(self, count: int) -> Offsets:
        return self.keep(await self._consumer.consume(count, self._timeout_s()))

    async def _consume_batch(self) -> Offsets:
        return offsets_of([await self._consumer.consume_batch(self._timeout_s())])

    async def _consume_batches(self) -> Offsets:
        keys = self._random.random() < 0.5
        return offsets_of(await self._consumer.consume_batches(self._timeout_s(), keys=keys))

    async def _consume_arrow(self) -> Offsets:
        batch: Any = await self._consumer.consume_arrow(self._timeout_s())
        if batch is None:
            return {}
        place = batch["topic"][0].as_py(), batch["partition"][0].as_py()
        return {place: batch["offset"].to_pylist()}
