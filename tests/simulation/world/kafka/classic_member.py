"""A member of a classic Kafka group, which uses the eager rebalance protocol."""

import asyncio
from typing import Any

from aiokafka.coordinator.protocol import (
    ConsumerProtocolMemberAssignment,
    ConsumerProtocolMemberMetadata,
)
from kio.schema.errors import ErrorCode

from tests.simulation.world.group_history import Place
from tests.simulation.world.kafka.client import REQUEST_TIMEOUT_S
from tests.simulation.world.kafka.generations import Generations
from tests.simulation.world.kafka.member import KafkaMember, Membership
from tests.simulation.world.process import Process

_PROTOCOL = "roundrobin"
_HEARTBEAT_S = 0.3
_MUST_REJOIN = (
    ErrorCode.rebalance_in_progress,
    ErrorCode.illegal_generation,
    ErrorCode.unknown_member_id,
    ErrorCode.fenced_instance_id,
)


class ClassicMember(KafkaMember):
    """Sends heartbeats concurrently with its polls. The other arguments go to ``KafkaMember``."""

    def __init__(self, *arguments: Any, generations: Generations) -> None:
        super().__init__(*arguments)
        self._generations = generations
        # Never shorter than the session, or a member could be removed before that expires.
        self._rebalance_timeout_s = max(self.plan.session_timeout_ms, 3_000) / 1000

    async def run(self, process: Process) -> None:
        """See ``MemberProgram``."""
        self._member_id = ""
        previous = None
        while not self.leaving:
            current = await self._join()
            if current is None:
                await self.client.back_off()
                continue
            self.take_assignment(current)
            heartbeats = process.spawn(self._send_heartbeats(current))
            if previous is not None and previous.generation < current.generation:
                await self.commit(previous)  # as an asynchronous commit that is retried too late
            while not (heartbeats.done() or self.leaving):
                await self.poll(current)
            self.membership, previous = None, current
            heartbeats.cancel()
        if self.instance_id is None:
            await self._ask("leave_group", members=[{"member_id": self._member_id}])

    async def commit(self, membership: Membership) -> bool:
        """See ``KafkaMember``."""
        newest_before = self._generations.newest
        committed = await super().commit(membership)
        if committed:
            self._generations.committed(membership.generation, newest_before)
        return committed

    async def _ask(self, api: str, **values: Any) -> Any:
        """Send a request to the coordinator; None if there is no response."""
        host = await self.find_coordinator()
        if host is None:
            return None
        response = await self.client.send(
            host, api, group_id=self.history.name, group_instance_id=self.instance_id, **values
        )
        code = response.error_code if response is not None else None
        if code in (ErrorCode.unknown_member_id, ErrorCode.fenced_instance_id):
            self._member_id = ""
        if self.client.failed(api, response) and code not in _MUST_REJOIN:
            self.coordinator = None
        return response

    async def _join(self) -> Membership | None:
        newest_before = self._generations.newest
        subscription = ConsumerProtocolMemberMetadata(0, self.topics, b"")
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
        session_end_ms = self.session_end_ms(self.plan.session_timeout_ms)
        synced = await self._ask(
            "sync_group",
            timeout_s=timeout_s,
            generation_id=generation,
            member_id=joined.member_id,
            assignments=self._assign(generation, joined.members) if assigns else (),
        )
        if synced is None or synced.error_code:
            return None
        identity = self.instance_id or joined.member_id
        self._generations.synced(generation, identity, synced.assignment)
        places = _places_in(synced.assignment)
        return Membership(joined.member_id, generation, session_end_ms, places)

    def _assign(self, generation: int, members: Any) -> list[dict[str, Any]]:
        """Distribute the partitions in a random member order. Members that get none are omitted."""
        member_ids = [one.member_id for one in members]
        self.process.random.shuffle(member_ids)
        given = {
            member_id: _assignment_of(places)
            for number, member_id in enumerate(member_ids)
            if (places := self.places[number :: len(member_ids)])
        }
        identities = {one.member_id: one.group_instance_id or one.member_id for one in members}
        self._generations.proposed(generation, {identities[key]: one for key, one in given.items()})
        return [{"member_id": key, "assignment": one} for key, one in given.items()]

    async def _send_heartbeats(self, current: Membership) -> None:
        """Returns when the member has to rejoin."""
        while True:
            await asyncio.sleep(_HEARTBEAT_S)
            session_end_ms = self.session_end_ms(self.plan.session_timeout_ms)
            response = await self._ask(
                "heartbeat", generation_id=current.generation, member_id=current.member_id
            )
            if response is not None and response.error_code in _MUST_REJOIN:
                return
            if response is not None and not response.error_code:
                current.session_end_ms = session_end_ms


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
