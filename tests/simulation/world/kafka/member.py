"""What members of both of Kafka's group protocols share: the coordinator, reading and committing.

A member stops reading when its session may have expired by its own clock. Such members must never
share a partition, just like the SDK's members (invariant 25).
"""

import asyncio
from dataclasses import dataclass, field, replace

from tests.simulation.world.group_history import GroupHistory, Place
from tests.simulation.world.kafka.client import KafkaClient
from tests.simulation.world.kafka.fetcher import Fetcher, Position
from tests.simulation.world.kafka.findings import Findings
from tests.simulation.world.kafka.offsets import commit_offsets, fetch_offsets
from tests.simulation.world.members import MemberProgram
from tests.simulation.world.plan import MemberPlan
from tests.simulation.world.world import World

# Coordinators count in whole milliseconds.
_ROUNDING_MS = 2
_IDLE_S = 0.2


@dataclass
class Membership:
    """A member's assignment in one generation, or in one member epoch."""

    member_id: str
    generation: int
    session_end_ms: int
    places: list[Place]
    # None until the committed offsets have been fetched.
    positions: dict[Place, Position] | None = None
    # The positions after the last records that were delivered to the program.
    processed: dict[Place, Position] = field(default_factory=dict)
    committed: list[int] | None = None


class KafkaMember(MemberProgram):
    """A program that subscribes to all topics of a schedule."""

    # True if it cannot work with old request versions.
    needs_newest = False

    def __init__(
        self,
        world: World,
        history: GroupHistory,
        number: int,
        plan: MemberPlan,
        places: list[Place],
        findings: Findings,
    ) -> None:
        super().__init__(world, history, number, plan)
        self.places = places
        self.topics = sorted({topic for topic, _ in places})
        self.instance_id = self.name if plan.is_static else None
        self.membership: Membership | None = None
        self.client: KafkaClient | None = None
        self._findings = findings

    def __str__(self) -> str:
        return f"{self.membership}: {self.client and self.client.last_error}"

    def start(self) -> None:
        """See ``MemberProgram``."""
        needs_newest = self.needs_newest or self.plan.protocol == "consumer"
        self.client = KafkaClient(self.world, self.process, self.topics, needs_newest=needs_newest)
        self.coordinator: str | None = None
        self.membership = None
        self._fetcher = Fetcher(self.client, self._findings)
        super().start()

    def may_use(self, place: Place) -> bool:
        """See ``MemberProgram``."""
        current = self.membership
        if current is None or not self.process.alive:
            return False
        return place in current.places and self.process.monotonic_ms() < current.session_end_ms

    def session_end_ms(self, timeout_ms: int) -> int:
        """Return the earliest time at which the session can expire if a request sent now
        renews it."""
        return self.process.monotonic_ms() + timeout_ms - _ROUNDING_MS

    async def find_coordinator(self) -> str | None:
        """The host of the group's coordinator; None if it cannot be found now."""
        if self.coordinator is None:
            self.coordinator = await self.client.find_coordinator(self.history.name)
        return self.coordinator

    def take_assignment(self, membership: Membership) -> None:
        """Begin to use the partitions of a membership."""
        self.world.count("kafka_assignments")
        self.membership = membership
        for place in membership.places:
            self.history.assigned(self.program, place, self.world.loop.now)

    async def poll(self, current: Membership) -> None:
        """Fetch once, deliver the records to the program, and commit."""
        if current.places and current.positions is None and (host := await self.find_coordinator()):
            current.positions = await fetch_offsets(self.client, host, self.history, current.places)
        if current.positions is None:
            await asyncio.sleep(_IDLE_S)
            return
        taken = await self._fetcher.fetch(current.positions)
        if not self.may_use(current.places[0]):
            current.positions = None  # the records are dropped, and read again if the session lasts
            return
        for place, records in taken.items():
            offsets = [record.offset for record in records]
            self.history.delivered(self.program, place, offsets, self.world.loop.now)
            self.world.count("delivered", len(offsets))
        current.processed = {place: replace(one) for place, one in current.positions.items()}
        if taken:
            await asyncio.sleep(self.process.random.uniform(0, self.plan.work_s))
        offsets = [position.offset for position in current.processed.values()]
        if offsets != current.committed and await self.commit(current):
            current.committed = offsets

    async def commit(self, membership: Membership) -> bool:
        """True if the positions after the processed records were committed."""
        host = await self.find_coordinator() if membership.processed else None
        return host is not None and await commit_offsets(
            self.client,
            host,
            self.history,
            membership.processed,
            generation_id=membership.generation,
            generation_id_or_member_epoch=membership.generation,
            member_id=membership.member_id,
            group_instance_id=self.instance_id,
        )
