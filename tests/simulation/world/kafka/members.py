"""Members of a classic Kafka group: JoinGroup, SyncGroup, Heartbeat, commits and LeaveGroup.

A member uses the eager protocol, and stops reading when its session may have expired by its own
clock. Such members must never share a partition, just like the SDK's members (invariant 25).
"""

import asyncio
from dataclasses import dataclass, field, replace
from typing import Any

from aiokafka.coordinator.protocol import (
    ConsumerProtocolMemberAssignment,
    ConsumerProtocolMemberMetadata,
)
from kio.schema.errors import ErrorCode

from tests.simulation.world.group_history import GroupHistory, Place
from tests.simulation.world.kafka.client import REQUEST_TIMEOUT_S, KafkaClient
from tests.simulation.world.kafka.fetcher import Fetcher, Position
from tests.simulation.world.kafka.findings import Findings
from tests.simulation.world.kafka.generations import Generations
from tests.simulation.world.kafka.offsets import commit_offsets, fetch_offsets
from tests.simulation.world.members import MemberProgram
from tests.simulation.world.plan import MemberPlan
from tests.simulation.world.process import Process
from tests.simulation.world.world import World

_PROTOCOL = "roundrobin"
_HEARTBEAT_S = 0.3
# Coordinators count in whole milliseconds.
_ROUNDING_MS = 2
_MUST_REJOIN = (
    ErrorCode.rebalance_in_progress,
    ErrorCode.illegal_generation,
    ErrorCode.unknown_member_id,
    ErrorCode.fenced_instance_id,
)


@dataclass
class _Membership:
    """A member's part in one generation."""

    member_id: str
    generation: int
    session_end_ms: int
    places: list[Place]
    # The positions after the last records that were delivered to the program.
    processed: dict[Place, Position] = field(default_factory=dict)
    must_rejoin: bool = False


class ClassicMember(MemberProgram):
    """A program that reads all partitions of a schedule as a member of a classic group."""

    def __init__(
        self,
        world: World,
        history: GroupHistory,
        number: int,
        plan: MemberPlan,
        places: list[Place],
        *,
        generations: Generations,
        findings: Findings,
    ) -> None:
        super().__init__(world, history, number, plan)
        self._places = places
        self._topics = sorted({topic for topic, _ in places})
        self._generations = generations
        self._findings = findings
        self._instance_id = self.name if plan.is_static else None
        # Never shorter than the session, or a member could be removed before that expires.
        self._rebalance_timeout_s = max(plan.session_timeout_ms, 3_000) / 1000
        self._membership: _Membership | None = None
        self._client: KafkaClient | None = None

    def may_use(self, place: Place) -> bool:
        """See ``MemberProgram``."""
        current = self._membership
        if current is None or not self.process.alive:
            return False
        return place in current.places and self.process.monotonic_ms() < current.session_end_ms

    def __str__(self) -> str:
        return f"{self._membership}: {self._client and self._client.last_error}"

    def start(self) -> None:
        """See ``MemberProgram``."""
        self._client = KafkaClient(self.world, self.process, self._topics)
        self._coordinator: str | None = None
        self._member_id = ""
        self._membership = None
        super().start()

    async def run(self, process: Process) -> None:
        """See ``MemberProgram``."""
        fetcher = Fetcher(self._client, self._findings)
        previous = None
        while not self.leaving:
            current = await self._join()
            if current is None:
                await self._client.back_off()
                continue
            heartbeats = process.spawn(self._send_heartbeats(current))
            if previous is not None and previous.generation < current.generation:
                await self._commit(previous)  # as an asynchronous commit that is retried too late
            await self._consume(current, fetcher)
            self._membership, previous = None, current
            heartbeats.cancel()
        if self._instance_id is None:
            leaving = {"member_id": self._member_id}
            await self._ask("leave_group", members=[leaving])

    # Membership

    async def _ask(self, api: str, **values: Any) -> Any:
        """Send a request to the coordinator; None if there is no response."""
        host = await self._find_coordinator()
        if host is None:
            return None
        response = await self._client.send(
            host, api, group_id=self.history.name, group_instance_id=self._instance_id, **values
        )
        code = response.error_code if response is not None else None
        if code in (ErrorCode.unknown_member_id, ErrorCode.fenced_instance_id):
            self._member_id = ""
        if self._client.failed(api, response) and code not in _MUST_REJOIN:
            self._coordinator = None
        return response

    async def _find_coordinator(self) -> str | None:
        if self._coordinator is None:
            self._coordinator = await self._client.find_coordinator(self.history.name)
        return self._coordinator

    async def _join(self) -> _Membership | None:
        newest_before = self._generations.newest
        subscription = ConsumerProtocolMemberMetadata(0, self._topics, b"")
        timeout_s = self._rebalance_timeout_s + REQUEST_TIMEOUT_S
        joined = await self._ask(
            "join_group",
            timeout_s=timeout_s,
            session_timeout=self.plan.session_timeout_ms / 1000,
            rebalance_timeout=self._rebalance_timeout_s,
            member_id=self._member_id,
            protocol_type="consumer",
            protocols=[{"name": _PROTOCOL, "metadata": subscription.encode()}],
        )
        if joined is not None and joined.error_code in (0, ErrorCode.member_id_required):
            self._member_id = joined.member_id
        if joined is None or joined.error_code:
            return None
        generation = joined.generation_id
        self._generations.joined(generation, newest_before, _name_of(joined.leader))
        assigns = joined.leader == joined.member_id and not getattr(joined, "skip_assignment", 0)
        session_end_ms = self._session_end_ms()
        synced = await self._ask(
            "sync_group",
            timeout_s=timeout_s,
            generation_id=generation,
            member_id=joined.member_id,
            assignments=self._assign(generation, joined.members) if assigns else (),
        )
        if synced is None or synced.error_code:
            return None
        self.world.count("kafka_assignments")
        self._generations.synced(generation, self.name, synced.assignment)
        places = _places_in(synced.assignment)
        return _Membership(joined.member_id, generation, session_end_ms, places)

    def _assign(self, generation: int, members: Any) -> list[dict[str, Any]]:
        """Deal the partitions out in a random order. A member without any is left out."""
        member_ids = [one.member_id for one in members]
        self.process.random.shuffle(member_ids)
        given = {
            member_id: _assignment_of(places)
            for number, member_id in enumerate(member_ids)
            if (places := self._places[number :: len(member_ids)])
        }
        self._generations.proposed(generation, {_name_of(key): one for key, one in given.items()})
        return [{"member_id": key, "assignment": one} for key, one in given.items()]

    def _session_end_ms(self) -> int:
        return self.process.monotonic_ms() + self.plan.session_timeout_ms - _ROUNDING_MS

    async def _send_heartbeats(self, current: _Membership) -> None:
        while not current.must_rejoin:
            await asyncio.sleep(_HEARTBEAT_S)
            session_end_ms = self._session_end_ms()
            response = await self._ask(
                "heartbeat", generation_id=current.generation, member_id=current.member_id
            )
            if response is not None and not response.error_code:
                current.session_end_ms = session_end_ms
            current.must_rejoin = response is not None and response.error_code in _MUST_REJOIN

    # Reading

    async def _consume(self, current: _Membership, fetcher: Fetcher) -> None:
        """Read and commit until the member has to rejoin or leaves."""
        places, now = current.places, self.world.loop
        for place in places:
            self.history.assigned(self.program, place, now.now)
        self._membership = current
        positions = committed = None
        while not (current.must_rejoin or self.leaving):
            if places and positions is None and (host := await self._find_coordinator()):
                positions = await fetch_offsets(self._client, host, self.history, places)
            if positions is None:
                await asyncio.sleep(_HEARTBEAT_S)
                continue
            taken = await fetcher.fetch(positions)
            if not self.may_use(places[0]):
                positions = None  # the records are dropped, and read again if the session lasts
                continue
            for place, records in taken.items():
                self.history.delivered(
                    self.program, place, [one.offset for one in records], now.now
                )
                self.world.count("delivered", len(records))
            current.processed = {place: replace(one) for place, one in positions.items()}
            if taken:
                await asyncio.sleep(self.process.random.uniform(0, self.plan.work_s))
            offsets = [one.offset for one in positions.values()]
            if offsets != committed and await self._commit(current):
                committed = offsets

    async def _commit(self, membership: _Membership) -> bool:
        """True if the positions after the processed records were committed."""
        host = await self._find_coordinator() if membership.processed else None
        if host is None:
            return False
        newest_before = self._generations.newest
        committed = await commit_offsets(
            self._client,
            host,
            self.history,
            membership.processed,
            generation_id=membership.generation,
            generation_id_or_member_epoch=membership.generation,
            member_id=membership.member_id,
            group_instance_id=self._instance_id,
        )
        if committed:
            self._generations.committed(membership.generation, newest_before)
        return committed


def _name_of(member_id: str) -> str:
    """A member's id begins with its instance id or its client id, and both are its name."""
    return member_id.partition("-")[0]


def _assignment_of(places: list[Place]) -> bytes:
    topics = sorted({topic for topic, _ in places})
    numbers = [(name, [number for topic, number in places if topic == name]) for name in topics]
    assignment = ConsumerProtocolMemberAssignment(0, numbers, b"")
    return assignment.encode()


def _places_in(assignment: bytes) -> list[Place]:
    if not assignment:
        return []
    return [tuple(one) for one in ConsumerProtocolMemberAssignment.decode(assignment).partitions()]
