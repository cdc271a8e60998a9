"""The consumer groups of a schedule, which exist only if it has members.

One group has members that read all topics. The other has no members, and programs commit its
offsets directly.
"""

from typing import cast

from millstream_server.coordinator.groups.state.group import ConsumerGroup
from tests.checker.history import Send
from tests.fakes.group_rules import check_group
from tests.simulation.world.checks import Violation
from tests.simulation.world.clerks import Clerk, Committer, Operator
from tests.simulation.world.group_history import GroupHistory, Place
from tests.simulation.world.kafka.classic_member import ClassicMember
from tests.simulation.world.kafka.findings import Findings
from tests.simulation.world.kafka.generations import Generations
from tests.simulation.world.kafka.offsets import KafkaAuditor
from tests.simulation.world.kafka.polling_member import PollingMember
from tests.simulation.world.members import Member, MemberProgram
from tests.simulation.world.plan import Plan
from tests.simulation.world.world import World

_LOOK_S = 0.05


class Groups:
    """All programs that use groups, and the checks of their behavior."""

    def __init__(self, world: World, plan: Plan, findings: Findings) -> None:
        self._world = world
        self.members: list[MemberProgram] = []
        self._clerks: list[Clerk | KafkaAuditor] = []
        self._readers = GroupHistory("readers")
        self._batch = GroupHistory("batch", has_members=False)
        if not plan.members:
            return
        topics = [topic.name for topic in plan.topics]
        self._readers.holders = lambda place: [
            one.program for one in self.members if one.may_use(place)
        ]
        places = [
            (topic.name, number) for topic in plan.topics for number in range(topic.partitions)
        ]
        generations = Generations(self._readers)
        for number, member in enumerate(plan.members, 1):
            shared = (world, self._readers, number, member)
            if member.protocol == "classic":
                program = ClassicMember(*shared, places, findings, generations=generations)
            elif member.protocol == "consumer":
                program = PollingMember(*shared, places, findings)
            else:
                program = Member(*shared, topics)
            self.members.append(program)
        self._clerks = [
            Clerk(world, "auditor", self._readers, places),
            Committer(world, "committer", self._batch, places[:2]),
        ]
        if plan.kafka:
            self._clerks.append(KafkaAuditor(world, self._readers, places))
        if plan.faults:
            self._clerks.append(Operator(world, "operator", self._batch, places[:2]))
        world.loop.call_in(_LOOK_S, self._look)

    def excuse(self, places: set[Place]) -> None:
        """Mark partitions that may have lost records because the faults exceeded their
        guarantee."""
        self._readers.excused |= places
        self._batch.excused |= places

    def start(self) -> None:
        """Start all programs."""
        for program in (*self.members, *self._clerks):
            program.start()

    @property
    def found(self) -> list[tuple[str, str]]:
        """The violations, as (name, text)."""
        return [*self._readers.found, *self._batch.found]

    def _look(self) -> None:
        """Periodically check that each coordinator's group state is consistent."""
        self._world.loop.call_in(_LOOK_S, self._look)
        for machine in self._world.coordinators:
            if not machine.serves:
                continue
            shards = machine.app.shards
            for runtime in shards.serving():
                # A draining shard is frozen, and its next owner assigns any newer topics.
                topics = runtime.core.topics if runtime.is_draining else shards.topics
                for group in runtime.core.state.groups.values():
                    if topics is not shards.topics:
                        self._world.count("draining_groups_with_old_topics")
                    self._look_at(group, machine.host, topics)

    def _look_at(self, group: ConsumerGroup, host: str, topics: object) -> None:
        try:
            check_group(group, topics)  # type: ignore[arg-type]
        except AssertionError as error:
            raise Violation("group-rule", f"{host} {group.group_id}: {error}") from None

    def finished(self, ends: dict[Place, int]) -> bool:
        """Return True once the members have received and committed all records."""
        return not self.members or all(
            self._readers.known(place).offset >= end for place, end in ends.items()
        )

    def __str__(self) -> str:
        """Describe the assignments and committed offsets, for a failure report."""
        lines = [f"{one.name} {one.process.alive=} has {one}" for one in self.members]
        for place, known in self._readers.committed.items():
            lines.append(f"readers {place}: {known}")
        return "\n    ".join(lines)

    def look_for(self, send: Send) -> None:
        """Raise Violation if an acknowledged record was not delivered to any member."""
        place = cast("Place", send.key)
        if self.members and send.offset is not None and self._readers.missing(place, send.offset):
            raise Violation("skipped-record", f"{place}: nobody was given {send}")
