"""Runs a ``ClonePlan``: one cluster after the other, each from a snapshot of an earlier one.

A backup cannot tell a clone from a rollback, so both are a start from an older snapshot. All
clusters share an archive with the continuous backup, and two disks at the URL of a separate one.
"""

import random as random_module
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tests.checker.history import History, Outcome
from tests.fakes.memory_files import MemoryFiles
from tests.simulation.world.administration import Operator
from tests.simulation.world.backups.clone_plans import ClonePlan
from tests.simulation.world.backups.last_copies import WatchedBackup
from tests.simulation.world.backups.separate_runs import Ending, SeparateRun
from tests.simulation.world.checks import Violation
from tests.simulation.world.clients import Writer
from tests.simulation.world.plan import Fault
from tests.simulation.world.schedule import Report
from tests.simulation.world.world import World, simulation

_FIRST_START = Fault(at=0, kind="plain", lasts_s=1.0)
_STEP_S = 0.1
_LIMIT_S = 60.0
_RUNS_MAX = 5


@dataclass(frozen=True)
class _Snapshot:
    """The disks of a whole cluster at one moment, and the values that it has received."""

    disks: list[MemoryFiles]
    quorum: tuple[list[tuple[int, bytes]], int]
    sent: set[str]
    acknowledged: set[str]


class _Site:
    """Everything that outlives a cluster."""

    def __init__(self, seed: int) -> None:
        self.report = Report(seed)
        self.snapshots: list[_Snapshot] = []
        self.histories: list[set[str]] = []
        self.archive = WatchedBackup("the continuous backup", self.histories)
        self.usual_disk = WatchedBackup("the usual disk", self.histories)
        self.other_disk = WatchedBackup("the other disk", self.histories)


def play_clones(plan: ClonePlan) -> Report:
    """Run a schedule, and return a report with any violations."""
    random_module.seed(plan.seed)
    site = _Site(plan.seed)
    report = site.report
    for number, start in enumerate((_FIRST_START, *plan.faults)):
        # With the same seed, all clusters would draw the same random ids.
        seed = 100 * plan.seed + number
        new_world = partial(World, seed, brokers=plan.brokers, voters=1, backup=plan.backup)
        with simulation(new_world) as world:
            try:
                _Cluster(world, plan, site, start).run()
            except Violation as violation:
                report.violations.append((violation.name, violation.text))
            report.violations += world.errors()
            report.counts = dict(Counter(report.counts) + Counter(world.counts))
            report.events += world.loop.events
            report.trace ^= world.loop.trace
            report.simulated_s += world.loop.now
        if report.violations:
            break
    report.acknowledged = report.counts.get("acknowledged", 0)
    return report


class _Cluster:
    def __init__(self, world: World, plan: ClonePlan, site: _Site, start: Fault) -> None:
        self._world = world
        self._topic = plan.topics[0]
        self._site = site
        self._start = start
        self._number = len(site.snapshots)
        self._disk = site.other_disk if start.kind == "other_disk" else site.usual_disk
        self._history = History()
        self._sent: set[str] = set()
        self._acknowledged: set[str] = set()
        site.histories.append(self._sent)

    def run(self) -> None:
        """Raises Violation."""
        start = self._start
        self._boot()
        writer = Writer(
            self._world, self._history, self._number, self._topic.name, self._topic.partitions
        )
        writer.stopping = not start.lasts_s
        writer.start()
        self._until(lambda: writer.stopped or self._world.counts.get("acknowledged"))
        end_s = self._world.loop.now + start.lasts_s
        self._until(lambda: self._world.loop.now >= end_s)
        if start.kind in ("interrupted", "abandoned"):
            self._back_up(killed_at=start.stage)
        elif start.kind == "concurrent":
            self._back_up(count=3)
        writer.stopping = True
        self._until(lambda: writer.stopped)
        if start.kind != "abandoned":
            self._back_up_until_decided()
        self._take_snapshot()

    def _boot(self) -> None:
        world = self._world
        site = self._site
        world.archive.bucket = site.archive.bucket
        for machine in world.machines:
            machine.wall_offset_ms = int(1000 * site.report.simulated_s)
        if site.snapshots:
            index = max(0, self._number - 1 - self._start.first)
            site.report.story.append(f"cluster {self._number} from snapshot {index}: {self._start}")
            self._load(site.snapshots[index])
        world.boot_all()
        operator = Operator(world)
        operator.create(self._topic)
        self._until(lambda: operator.made)

    def _load(self, snapshot: _Snapshot) -> None:
        world = self._world
        for machine, disk in zip(world.machines, snapshot.disks, strict=True):
            before = machine.disk.before
            machine.disk = disk.copy()
            machine.disk.before = before
        world.quorum.load(*snapshot.quorum)
        self._sent |= snapshot.sent
        self._acknowledged |= snapshot.acknowledged

    def _take_snapshot(self) -> None:
        world = self._world
        disks = [machine.disk.copy() for machine in world.machines]
        quorum = (list(world.quorum.log), world.quorum.term)
        self._site.snapshots.append(_Snapshot(disks, quorum, self._sent, self._acknowledged))

    def _back_up_until_decided(self) -> None:
        force = self._start.kind == "forced"
        if force:
            self._disk.protected.clear()
        for _ in range(_RUNS_MAX):
            if self._back_up(force=force) != {Ending.FAILED}:
                return
            self._world.run_for(1.0)
        raise Violation("backup-stuck", f"{self._disk.name}: {self._world.logged[-3:]}")

    def _back_up(self, count: int = 1, *, force: bool = False, killed_at: str = "") -> set[Ending]:
        """Run the command, and compare its result with the backup."""
        disk = self._disk
        required = set(self._acknowledged)
        runs = [
            SeparateRun(self._world, disk.bucket, force=force, killed_at=killed_at)
            for _ in range(count)
        ]
        self._until(lambda: all(run.ending for run in runs))
        endings = {run.ending for run in runs}
        stored = disk.check()
        if Ending.COMPLETE in endings:
            disk.protected |= required
            disk.check_default()
        if Ending.REJECTED in endings and (force or stored <= self._sent):
            raise Violation("own-backup-rejected", disk.name)
        for run in runs:
            self._world.count(f"separate_backups_{run.ending.name.lower()}")
        return endings

    def _until(self, condition: Callable[[], object]) -> None:
        world = self._world
        end_s = world.loop.now + _LIMIT_S
        while not condition():
            if world.loop.now >= end_s:
                raise Violation("clone-stuck", str(world.logged[-3:]))
            world.run_for(_STEP_S)
            self._look()

    def _look(self) -> None:
        sends = self._history.sends
        self._sent.update(send.value for send in sends)
        self._acknowledged.update(send.value for send in sends if send.outcome is Outcome.OK)
        self._disk.check()
        archive = self._site.archive
        archive.protected = archive.check()
