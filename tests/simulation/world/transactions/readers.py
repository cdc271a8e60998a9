"""The read_committed consumers of both protocols, and a program that watches the group's
offsets."""

import asyncio
from contextlib import suppress
from typing import Any

from millstream import MillstreamError
from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream.v1 import broker_service_pb2 as pb
from tests.simulation.world.clients import Reader, client_process
from tests.simulation.world.kafka.client import KafkaClient
from tests.simulation.world.kafka.fetcher import LATEST, MAX_TIMESTAMP, Fetcher
from tests.simulation.world.kafka.offsets import fetch_positions
from tests.simulation.world.kafka.reader import KafkaReader
from tests.simulation.world.transactions.ledger import Ledger, Lookup
from tests.simulation.world.transactions.programs import GROUP_ID, Stage

# The mean interval between two lookups, and how far back a lookup by time goes.
_LOOKUP_S = 0.3
_RECENT_MS = 500


class CommittedReader(Reader):
    """Relies on the broker to remove aborted records. The other arguments go to ``Reader``."""

    def __init__(self, ledger: Ledger, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._ledger = ledger
        ledger.readers[self._key].append(self._name)

    def _received(self, records: list[Any]) -> None:
        super()._received(records)
        for record in records:
            self._ledger.read(self._name, self._key, record.offset, record.value)

    async def _ask_ends(self, client: AsyncClient) -> None:
        random, ledger = self.process.random, self._ledger
        request = pb.ListOffsetsRequest()
        request.queries.add(topic=self.topic, partition=self.partition).position.latest = True
        while True:
            await asyncio.sleep(random.expovariate(1 / _LOOKUP_S))
            asked_s, address = ledger.now_s(), random.choice(self.world.brokers).address
            with suppress(MillstreamError):
                response = await client.call(
                    methods.LIST_OFFSETS, request, address=address, timeout_ms=1_000
                )
                if not (found := response.answers[0]).error:
                    lookup = Lookup(self._key, found.offset, asked_s, ledger.now_s())
                    ledger.stable_offsets.append(lookup)


class CommittedKafkaReader(KafkaReader):
    """Removes aborted records itself. The other arguments go to ``KafkaReader``."""

    def __init__(self, ledger: Ledger, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._ledger = ledger
        self._fetcher = Fetcher(self._client, self._findings, self._moved, read_committed=True)
        ledger.readers[self._place].append(self._name)

    def _received(self, records: list[Any]) -> None:
        super()._received(records)
        for record in records:
            self._ledger.read(self._name, self._place, record.offset, record.value)

    async def _look_up_offsets(self) -> None:
        random, ledger, place = self.process.random, self._ledger, self._place
        while True:
            await asyncio.sleep(random.expovariate(1 / _LOOKUP_S))
            if (leader := self._client.leaders.get(place)) is None:
                continue
            recent_ms = self.process.wall_ms() - random.randrange(_RECENT_MS)
            timestamp, asked_s = random.choice((LATEST, MAX_TIMESTAMP, recent_ms)), ledger.now_s()
            offset = await self._fetcher.list_offset(leader.host, place, timestamp)
            if offset is not None:
                end = offset if timestamp == LATEST else offset + 1
                ledger.stable_offsets.append(Lookup(place, end, asked_s, ledger.now_s()))


class OffsetWatcher:
    """Asks any coordinator for the processors' offsets, including one that has lost the group."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.process = client_process(stage.world, "offset-watcher")

    def start(self) -> None:
        """Begin to ask."""
        self.process.spawn(self._main())

    async def _main(self) -> None:
        world, ledger, random = self._stage.world, self._stage.ledger, self.process.random
        client = KafkaClient(world, self.process, (), needs_newest=True)
        while True:
            await asyncio.sleep(random.expovariate(2 / _LOOKUP_S))
            host, stable = random.choice(world.coordinators).host, random.random() < 0.5
            asked_s = ledger.now_s()
            positions = await fetch_positions(
                client, host, GROUP_ID, self._stage.inputs, require_stable=stable
            )
            for place, position in (positions or {}).items():
                lookup = Lookup(place, position.offset, asked_s, ledger.now_s(), stable)
                ledger.group_offsets.append(lookup)
