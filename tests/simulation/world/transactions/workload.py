"""The transactional programs of a schedule, and the checks of their results."""

from functools import partial

from tests.simulation.world.checks import Invariants, Violation
from tests.simulation.world.group_history import GroupHistory
from tests.simulation.world.kafka.findings import Findings
from tests.simulation.world.kafka.generations import Generations
from tests.simulation.world.plan import Plan, ProgramPlan
from tests.simulation.world.transactions.kafka_programs import (
    ClassicProcessor,
    KafkaProgram,
    PollingProcessor,
)
from tests.simulation.world.transactions.ledger import Ledger
from tests.simulation.world.transactions.programs import GROUP_ID, Instance, Program, Stage
from tests.simulation.world.transactions.readers import OffsetWatcher
from tests.simulation.world.transactions.replicas import disagreements
from tests.simulation.world.transactions.sdk_program import SdkProgram
from tests.simulation.world.transactions.varied_program import VariedProgram
from tests.simulation.world.transactions.verdict import Excuses, violations
from tests.simulation.world.world import World

_LOOK_S = 1.0


class Transactions:
    """Does nothing in a schedule without transactional programs."""

    def __init__(
        self, world: World, plan: Plan, invariants: Invariants, findings: Findings
    ) -> None:
        self._world = world
        self._plan = plan
        self._invariants = invariants
        self._findings = findings
        self.ledger = Ledger(lambda: world.loop.now)
        self._stage = Stage(world, plan, self.ledger)
        self._group = GroupHistory(GROUP_ID)
        self._generations = Generations(self._group)
        self.programs = [Program(world, one, partial(self._create, one)) for one in plan.programs]
        self.producers = [one for one in self.programs if one.plan.member is None]
        self.processors = [one for one in self.programs if one.plan.member is not None]
        self._inputs = self._stage.inputs if self.processors else []

    def _create(self, plan: ProgramPlan) -> Instance:
        stage, member = self._stage, plan.member
        if not plan.kafka:
            return (VariedProgram if self._plan.varies_calls else SdkProgram)(stage, plan)
        if member is None:
            return KafkaProgram(stage, plan)
        shared = (self._world, self._group, next(stage.numbers), member, stage.inputs)
        if member.protocol == "classic":
            return ClassicProcessor(
                stage, plan, *shared, self._findings, generations=self._generations
            )
        return PollingProcessor(stage, plan, *shared, self._findings)

    def start(self) -> None:
        """Start all programs."""
        for program in self.programs:
            program.start()
        if self.processors:
            OffsetWatcher(self._stage).start()
        if self.programs:
            self._world.loop.call_in(_LOOK_S, self._look_again)

    def heal(self) -> None:
        """Resume all programs, and stop the producers. The processors catch up."""
        for program in self.programs:
            program.heal()
        for program in self.producers:
            program.stop()

    def processed_all(self, excuses: Excuses) -> bool:
        """True once the group's offsets have passed every input record that was read."""
        committed = dict.fromkeys(self._inputs, 0)
        for lookup in self.ledger.group_offsets:
            committed[lookup.place] = max(committed[lookup.place], lookup.offset)
        return all(
            place in excuses.lost_records
            or max(self.ledger.visible[place], default=-1)
            < max(offset, excuses.start_offsets.get(place, 0))
            for place, offset in committed.items()
        )

    def _look_again(self) -> None:
        self._world.loop.call_in(_LOOK_S, self._look_again)
        self.look()

    def look(self) -> None:
        """Compare the replicas with their files. Raises Violation."""
        unreliable = {*self._invariants.corrupt_hosts, self._invariants.bad_disk}
        topics = {topic.name for topic in self._plan.topics}
        for machine in self._world.brokers:
            if not machine.serves or machine.host in unreliable:
                continue
            for replica in machine.app.replicas.by_key.values():
                if replica.state.topic in topics and replica.online:
                    for name, text in disagreements(machine, replica):
                        raise Violation(name, text)

    def violations(self, excuses: Excuses) -> list[tuple[str, str]]:
        """The violations that clients have seen, as (name, text)."""
        return [*self._group.found, *violations(self.ledger, excuses, self._inputs)]

    def __str__(self) -> str:
        """Describe the programs, for a failure report."""
        lines = [
            f"{one.name} runs: {one}"
            for program in self.programs
            for one in program.instances
            if one.process.alive
        ]
        return "\n    ".join([*lines, *map(str, self.ledger.group_offsets[-len(self._inputs) :])])
