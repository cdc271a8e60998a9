"""The random consumer programs of a schedule, and the checks of their results.

Several programs share one group, and each self-assigning program has a group of its own. They
continue for a while after the faults, when every commit must succeed. Then they read everything.
"""

import asyncio
from collections.abc import Collection, Mapping
from typing import cast

from millstream import AsyncConsumer
from tests.checker.history import Send
from tests.simulation.world.clients import opener
from tests.simulation.world.consumers.account import Account
from tests.simulation.world.consumers.ledger import Ledger
from tests.simulation.world.consumers.program import RandomProgram
from tests.simulation.world.consumers.stored_offsets import StoredOffsets
from tests.simulation.world.consumers.typed import make_typed
from tests.simulation.world.group_history import Place
from tests.simulation.world.members import RestartedProgram
from tests.simulation.world.plan import ConsumerPlan, Plan
from tests.simulation.world.process import Process
from tests.simulation.world.world import World

_RESTART_S = 0.2
# With `latest`, the first start should meet records and faults.
_LATE_START_S = 5.0
# After the faults, coordinators take their shards back and members rejoin.
_RECOVERY_S = 5.0
_CALM_S = 10.0
# The shortest retention of offsets, and the time until the coordinator looks for expired ones.
_EXPIRY_S = 63.0


class ConsumerHost(RestartedProgram):
    """A process that runs one random program after another."""

    def __init__(
        self, world: World, name: str, plan: ConsumerPlan, ledger: Ledger, places: list[Place]
    ) -> None:
        super().__init__(world, name)
        self.plan = plan
        self.is_finishing = False
        self._ledger = ledger
        self._places = places
        self._programs = 0
        self._current: tuple[Account, RandomProgram] | None = None

    def __str__(self) -> str:
        if self._current is None:
            return self.program
        account, program = self._current
        return f"{account.name} has {account.places}: {program.last_error}"

    async def run(self, process: Process) -> None:
        """See ``RestartedProgram``."""
        if self.plan.uses_latest and not self._programs:
            await asyncio.sleep(process.random.uniform(0, _LATE_START_S))
        while not self.leaving:
            self._programs += 1
            name = f"{self.name}/{self._programs}"
            account = Account(name, self._ledger, auto_commit=self.plan.auto_commit)
            process.on_death(lambda own=account: own.lost(own.places))
            consumer = self._new_consumer(process)
            if self.world.has_typed_topics:
                topics = sorted({topic for topic, _ in self._places})
                make_typed(self.world, consumer, topics, process.random)
            program = RandomProgram(self.world, process, self.plan, consumer, account, self._places)
            self._current = account, program
            await program.run(lambda: self.leaving, lambda: self.is_finishing)
            await asyncio.sleep(_RESTART_S)

    def _new_consumer(self, process: Process) -> AsyncConsumer:
        plan = self.plan
        return AsyncConsumer.from_config(
            {"bootstrap.servers": ",".join(machine.address for machine in self.world.brokers)},
            group_id=self._ledger.name,
            **({"auto_offset_reset": "latest"} if plan.uses_latest else {}),
            enable_auto_commit=plan.auto_commit,
            auto_commit_interval_ms=plan.auto_commit_interval_ms,
            session_timeout_ms=plan.session_timeout_ms,
            max_poll_interval_ms=plan.max_poll_interval_ms,
            max_poll_records=plan.max_poll_records,
            group_instance_id=self.name if plan.is_static else "",
            default_api_timeout_ms=10_000,
            request_timeout_ms=3_000,
            tune_malloc=False,
            clock=process,
            chance=process.random,
            open_channel=opener(self.world, process),
        )


class Consumers:
    """Does nothing in a schedule without random programs."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world = world
        self._awaits_expiry = plan.expires_offsets
        self._places = [
            (one.name, number) for one in plan.topics for number in range(one.partitions)
        ]
        self._ledgers: dict[str, Ledger] = {}
        self.hosts: list[ConsumerHost] = []
        for number, consumer in enumerate(plan.consumers, 1):
            name = f"consumer{number}"
            group = name if consumer.is_alone else "programs"
            ledger = Ledger(group, lambda: world.loop.now, uses_latest=consumer.uses_latest)
            ledger = self._ledgers.setdefault(group, ledger)
            self.hosts.append(ConsumerHost(world, name, consumer, ledger, self._places))
        self._stored = StoredOffsets(world, self._ledgers, self._places)
        self._records: set[tuple[Place, int]] = set()

    def start(self) -> None:
        """Start all programs."""
        for host in self.hosts:
            host.start()

    def after_event(self, process: Process | None) -> None:
        """Check the offsets that an event has changed."""
        if self.hosts:
            self._stored.after_event(process)

    def run_without_faults(self) -> None:
        """Let the programs continue in the healed cluster, and then tell them to finish."""
        if not self.hosts:
            return
        self._world.run_for(_RECOVERY_S)
        for ledger in self._ledgers.values():
            ledger.is_calm = True
        self._world.run_for(_CALM_S)
        for host in self.hosts:
            host.is_finishing = True

    def finished(self, ends: Mapping[Place, int]) -> bool:
        """Return True once every group has committed all records."""
        return all(
            ledger.stored(place) >= ends[place]
            for ledger in self._ledgers.values()
            for place in self._places
        )

    def outlast_retention(self) -> None:
        """Keep reading the quiet partitions until unused offsets have expired."""
        if self._awaits_expiry:
            self._world.run_for(_EXPIRY_S)

    def note_record(self, send: Send) -> None:
        """Note an acknowledged record that was neither lost nor deleted."""
        if send.offset is not None:
            self._records.add((cast("Place", send.key), send.offset))

    def violations(self, excused: Collection[Place]) -> list[tuple[str, str]]:
        """Return the violations, as (name, text). The ``excused`` partitions may lose records."""
        ledgers = self._ledgers.values()
        return [one for ledger in ledgers for one in ledger.violations(self._records, excused)]

    def __str__(self) -> str:
        """Describe the assignments and committed offsets, for a failure report."""
        stored = [
            f"{name}: { {place: ledger.stored(place) for place in self._places} }"
            for name, ledger in self._ledgers.items()
        ]
        return "\n    ".join([*map(str, self.hosts), *stored])
