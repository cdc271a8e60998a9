"""Simulated programs that use committed offsets without being group members.

One fetches the offsets, as a command-line tool does. Others commit offsets for a group of their
own, which an operator resets.
"""

import asyncio

from millstream import MillstreamError
from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream._client.config import ClientConfig
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import group_coordinator_service_pb2 as group
from tests.simulation.world.clients import client_process, opener
from tests.simulation.world.group_history import NOTHING, GroupHistory, Place, Told
from tests.simulation.world.world import World

# The mean interval between two calls.
_PAUSE_S = 0.25
_RESETS = 0.2


class Clerk:
    """A process with a client that repeats one piece of work."""

    def __init__(self, world: World, name: str, history: GroupHistory, places: list[Place]) -> None:
        self.world = world
        self.history = history
        self.places = places
        self.process = client_process(world, name)
        self._client = AsyncClient(
            ClientConfig.resolve(
                None,
                bootstrap_servers=",".join(machine.address for machine in world.brokers),
                default_api_timeout_ms=8_000,
                request_timeout_ms=2_000,
            ),
            clock=self.process,
            random=self.process.random,
            # Omit the SDK's user agent, so that nodes forward calls that belong to other nodes.
            open_channel=lambda address, _: opener(world, self.process)(address, ()),
        )

    def start(self) -> None:
        """Start the program."""
        self.process.spawn(self._main())

    async def _main(self) -> None:
        while True:
            await asyncio.sleep(self.process.random.expovariate(1 / _PAUSE_S))
            try:
                await self._client.start()
                await self.work()
            except MillstreamError as error:
                self.world.count(f"clerk_error_{error.code}")

    async def work(self) -> None:
        """Fetch the committed offsets once."""
        await self.ask()

    async def ask(self) -> dict[Place, Told]:
        """Fetch the group's committed offsets from a random coordinator, which may have lost the
        group without noticing."""
        coordinator = self.process.random.choice(self.world.coordinators)
        known = {place: self.history.known(place) for place in self.places}
        request = group.FetchOffsetsRequest(group_id=self.history.name)
        answer = await self._client.call(
            methods.FETCH_OFFSETS, request, address=coordinator.address
        )
        self.world.count("asked")
        found = {
            (one.topic, one.partition): Told(one.generation, one.offset) for one in answer.offsets
        }
        for place, since in known.items():
            self.history.told(place, found.get(place, NOTHING), since)
        return found


class Committer(Clerk):
    """Commits increasing offsets. With ``resets``, it sometimes resets the group's offsets."""

    resets = False

    async def work(self) -> None:
        """Commit or reset the offset of one partition."""
        random = self.process.random
        place = random.choice(self.places)
        known = (await self.ask()).get(place, NOTHING)
        await asyncio.sleep(random.expovariate(1 / _PAUSE_S))
        asked = broker.ListOffsetsRequest()
        asked.queries.add(topic=place[0], partition=place[1], position=broker.Position(latest=True))
        (end,) = (await self._client.call(methods.LIST_OFFSETS, asked)).answers
        if end.error:
            return
        if self.resets and random.random() < _RESETS:
            offset = random.randint(0, end.offset)
            target = group.OffsetCommit(topic=place[0], partition=place[1], offset=offset)
            reset = group.ResetOffsetsRequest(group_id=self.history.name, offsets=[target])
            answer = await self._client.call_group(self.history.name, methods.RESET_OFFSETS, reset)
            if not answer.results[0].error:
                self.world.count("resets")
                self.history.acknowledged(place, Told(known.generation + 1, 0))
            return
        offset = random.randint(min(known.offset, end.offset), end.offset)
        target = group.OffsetCommit(
            topic=place[0], partition=place[1], offset=offset, generation=known.generation
        )
        commit = group.CommitOffsetsRequest(group_id=self.history.name, offsets=[target])
        since = self.history.known(place)
        answer = await self._client.call_group(self.history.name, methods.COMMIT_OFFSETS, commit)
        if not answer.results[0].error:
            self.world.count("commits")
            self.history.late_commit(place, Told(known.generation, offset), since)


class Operator(Committer):
    """A committer that also resets the group's offsets."""

    resets = True
