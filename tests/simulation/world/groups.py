"""The groups of a schedule: one with members that read everything, one whose offsets programs
commit for themselves. Without coordinators there are none."""

from typing import cast

from millstream_server.coordinator.group import Group
from tests.checker.history import Send
from tests.fakes.group_rules import check_group
from tests.simulation.world.checks import Violation
from tests.simulation.world.clerks import Clerk, Committer, Operator
from tests.simulation.world.group_history import GroupHistory, Place
from tests.simulation.world.members import Member
from tests.simulation.world.plan import Plan
from tests.simulation.world.world import World

_LOOK_S = 0.05


class Groups:
    """All programs that use groups, and what must hold of them."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world = world
        self.members: list[Member] = []
        self._clerks: list[Clerk] = []
        self._readers = GroupHistory("readers")
        self._batch = GroupHistory("batch", has_members=False)
        if not plan.coordinators:
            return
        topics = [topic.name for topic in plan.topics]
        self._readers.holders = lambda place: [
            one.program for one in self.members if one.may_use(place)
        ]
        places = [
            (topic.name, number) for topic in plan.topics for number in range(topic.partitions)
        ]
        self.members = [
            Member(world, self._readers, number, member, topics)
            for number, member in enumerate(plan.members, 1)
        ]
        self._clerks = [
            Clerk(world, "auditor", self._readers, places),
            Committer(world, "committer", self._batch, places[:2]),
        ]
        if plan.faults:
            self._clerks.append(Operator(world, "operator", self._batch, places[:2]))
        world.loop.call_in(_LOOK_S, self._look)

    def excuse(self, places: set[Place]) -> None:
        """Records of these partitions were lost by more than what they are to survive."""
        self._readers.excused |= places
        self._batch.excused |= places

    def start(self) -> None:
        """Start all programs."""
        for program in (*self.members, *self._clerks):
            program.start()

    @property
    def found(self) -> list[tuple[str, str]]:
        """What broke, as (name, text)."""
        return [*self._readers.found, *self._batch.found]

    def _look(self) -> None:
        """What a coordinator thinks of its groups must make sense at any moment."""
        self._world.loop.call_in(_LOOK_S, self._look)
        for machine in self._world.coordinators:
            if not machine.serves:
                continue
            shards = machine.app.shards
            for runtime in shards.serving():
                for group in runtime.core.state.groups.values():
                    self._look_at(group, machine.host, shards.topics)

    def _look_at(self, group: Group, host: str, topics: object) -> None:
        try:
            check_group(group, topics)  # type: ignore[arg-type]
        except AssertionError as error:
            raise Violation("group-rule", f"{host} {group.group_id}: {error}") from None

    def finished(self, ends: dict[Place, int]) -> bool:
        """True once the members have been given everything, and have committed it."""
        return not self.members or all(
            self._readers.known(place).offset >= end for place, end in ends.items()
        )

    def __str__(self) -> str:
        """Who has what, for people."""
        lines = []
        for member in self.members:
            held = sorted(map(tuple, member.consumer.assignment())) if member.consumer else None
            lines.append(f"{member.name} {member.process.alive=} has {held}: {member.last_error}")
        for place, known in self._readers.committed.items():
            lines.append(f"readers {place}: {known}")
        return "\n    ".join(lines)

    def look_for(self, send: Send) -> None:
        """Somebody must have been given an acknowledged record."""
        place = cast("Place", send.key)
        if self.members and send.offset is not None and self._readers.missing(place, send.offset):
            raise Violation("skipped-record", f"{place}: nobody was given {send}")
