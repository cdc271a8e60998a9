"""OffsetFetch and OffsetCommit, recorded in the history of a group."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from tests.simulation.world.clients import client_process
from tests.simulation.world.group_history import GroupHistory, Place, Told
from tests.simulation.world.kafka.client import KafkaClient
from tests.simulation.world.kafka.fetcher import Position
from tests.simulation.world.world import World

# The mean interval between two requests of the auditor.
_PAUSE_S = 0.25


async def fetch_positions(
    client: KafkaClient,
    host: str,
    group_id: str,
    places: Sequence[Place],
    *,
    require_stable: bool = False,
) -> dict[Place, Position] | None:
    """The committed positions of a group; None on errors."""
    topics = client.by_topic("partition_indexes", [(place, place[1]) for place in places])
    asked = {"group_id": group_id, "topics": topics, "require_stable": require_stable}
    response = await client.send(host, "offset_fetch", groups=[asked], **asked)
    (group,) = getattr(response, "groups", (response,))
    if client.failed("offset_fetch", group):
        return None
    if any(client.failed("offset_fetch", one) for it in group.topics for one in it.partitions):
        return None
    return {
        (topic.name, one.partition_index): Position(
            max(0, one.committed_offset), one.committed_leader_epoch
        )
        for topic in group.topics
        for one in topic.partitions
    }


async def fetch_offsets(
    client: KafkaClient, host: str, history: GroupHistory, places: Sequence[Place]
) -> dict[Place, Position] | None:
    """The committed positions, which must not be older than any known before; None on errors."""
    known = {place: history.known(place) for place in places}
    if (positions := await fetch_positions(client, host, history.name, places)) is None:
        return None
    for place, since in known.items():
        history.told(place, Told(0, positions[place].offset), since)
    return positions


async def commit_offsets(
    client: KafkaClient,
    host: str,
    history: GroupHistory,
    positions: Mapping[Place, Position],
    **sender: Any,
) -> bool:
    """True if the offsets were committed. ``sender`` has the fields that name the member."""
    entries = {
        place: {
            "partition_index": place[1],
            "committed_offset": position.offset,
            "committed_leader_epoch": position.epoch,
            "committed_metadata": None,
        }
        for place, position in positions.items()
    }
    topics = client.by_topic("partitions", entries.items())
    response = await client.send(
        host, "offset_commit", group_id=history.name, topics=topics, **sender
    )
    committed = [
        (topic.name, one.partition_index)
        for topic in (response.topics if response else ())
        for one in topic.partitions
        if not client.failed("offset_commit", one)
    ]
    for place in committed:
        history.acknowledged(place, Told(0, entries[place]["committed_offset"]))
    if committed:
        client.world.count("kafka_commits")
    return bool(committed)


class KafkaAuditor:
    """Asks any coordinator for a group's offsets, including one that no longer owns the group."""

    def __init__(self, world: World, history: GroupHistory, places: Sequence[Place]) -> None:
        self._world = world
        self._history = history
        self._places = places
        self.process = client_process(world, "kafka-auditor")

    def start(self) -> None:
        """Begin to ask."""
        self.process.spawn(self._main())

    async def _main(self) -> None:
        client, random = KafkaClient(self._world, self.process, ()), self.process.random
        while True:
            await asyncio.sleep(random.expovariate(1 / _PAUSE_S))
            host = random.choice(self._world.coordinators).host
            await fetch_offsets(client, host, self._history, self._places)
