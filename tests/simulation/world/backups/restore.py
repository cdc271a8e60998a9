"""Restores a backup into a new cluster, whose nodes crash meanwhile (invariant 53, restores)."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from tests.checker.backups import Backup
from tests.checker.history import History
from tests.simulation.world.backups.restore_checks import RestoreChecks
from tests.simulation.world.backups.secrets import is_secret
from tests.simulation.world.backups.seeding_crashes import SeedingCrashes
from tests.simulation.world.checks import Violation
from tests.simulation.world.clients import Reader
from tests.simulation.world.first_start import start_cluster
from tests.simulation.world.nodes import Machine
from tests.simulation.world.plan import Plan
from tests.simulation.world.world import World

_LIMIT_S = 60.0
_STEP_S = 0.05
_CRASHES = 2
# Seeding and copying a few partitions take about this many operations of a disk.
_OPERATIONS_MAX = 300
# The delay of each job on a slow broker, and how long the broker is slow.
_SLOW_JOB_S = 0.2
_SLOW_S = 5.0


class _Consumer(Reader):
    def __init__(self, world: World, history: History, place: tuple[str, int], end: int) -> None:
        super().__init__(world, history, len(world.clients), *place)
        self.until = end
        self.values: dict[int, bytes | None] = {}

    def _received(self, records: list[Any]) -> None:
        self.values |= {record.offset: record.value for record in records}


class Restore:
    """``objects`` is the bucket at a moment when ``backup`` was its newest published point."""

    def __init__(
        self, world: World, plan: Plan, objects: Mapping[str, bytes], backup: Backup
    ) -> None:
        self._world = world
        self._plan = plan
        self._objects = objects
        self._topics = {topic.name: topic for topic in plan.topics}
        self._logs = {at: log for at, log in backup.by_name().items() if at[0] in self._topics}
        self._consumers: list[_Consumer] = []
        self._is_healed = False
        self._log_keys = list(backup.logs)
        self._checks = RestoreChecks(world)

    def run(self) -> None:
        """Read all records during the restore, and again without the backup. Raises Violation."""
        world, bucket = self._world, self._world.archive.bucket.objects
        bucket.update(self._objects)
        start_cluster(world, self._plan)
        self._until(lambda: world.decisions.newest and world.decisions.newest.backups.origin)
        if self._plan.faults:
            self._inject_faults()
        self._read()
        self._until(lambda: not world.decisions.newest.backups.sources)
        for key, content in self._objects.items():
            if bucket.pop(key, None) != content:
                raise Violation("source-changed", key)
        self._is_healed = True
        for machine in world.brokers:
            machine.dies_in = None
            machine.lose_power(0.0)
            machine.boot()
        self._read()
        self._until(lambda: not world.decisions.newest.backups.pending_erasures())

    def _inject_faults(self) -> None:
        world = self._world
        match self._plan.backup.restore_fault:
            case "crashes":
                for machine in world.brokers:
                    self._crash(machine, _CRASHES)
            case "seeding-crashes":
                for machine in world.brokers:
                    SeedingCrashes(machine, self._log_keys)
            case "slow-broker":
                speed = world.faults_random.choice(world.brokers).speed
                speed.extra_s = _SLOW_JOB_S
                world.loop.call_in(_SLOW_S, setattr, speed, "extra_s", 0.0)
            case unknown:
                raise ValueError(f"no such fault of a restore: {unknown}")

    def _crash(self, machine: Machine, times: int) -> None:
        if not machine.running:
            machine.boot()
        if times and not self._is_healed:
            random = self._world.faults_random
            machine.dies_in = random.randrange(_OPERATIONS_MAX)
            machine.dies_dark = random.random() < 0.5
            machine.died = partial(self._crash, machine, times - 1)

    def _read(self) -> None:
        self._consumers = [
            _Consumer(self._world, History(), place, log.offsets.stop)
            for place, log in self._logs.items()
        ]
        for consumer in self._consumers:
            consumer.start()
        self._until(lambda: all(consumer.finished for consumer in self._consumers))
        for consumer in self._consumers:
            consumer.process.kill()
            self._compare((consumer.topic, consumer.partition), consumer.values)

    def _compare(self, place: tuple[str, int], values: Mapping[int, bytes | None]) -> None:
        log, topic = self._logs[place], self._topics[place[0]]
        stored = {at: one.value for at, one in log.records.items() if at in log.offsets}
        if others := sorted(at for at, _ in values.items() - stored.items()):
            raise Violation("restore-adds-record", f"{place} at {others[:20]} of {log.offsets}")
        newest = log.newest()
        for record in map(log.records.get, sorted(stored.keys() - values.keys())):
            is_obsolete = record.key and (record.value is None or newest[record.key] != record)
            if not (is_secret(record.value) or topic.retained or (topic.compacted and is_obsolete)):
                raise Violation("restore-lacks-record", f"{place}: {record!r:.120}")

    def _until(self, condition: Callable[[], object]) -> None:
        world = self._world
        end_s = world.loop.now + _LIMIT_S
        while not condition():
            if world.loop.now >= end_s:
                errors = [one.last_error for one in self._consumers if not one.finished]
                state = f"{errors} {world.logged[-3:]} {world.decisions.newest.backups}"
                raise Violation("restore-stuck", " ".join(state.split()))
            world.run_for(_STEP_S)
            if self._checks.found:
                raise Violation(*self._checks.found[0])
