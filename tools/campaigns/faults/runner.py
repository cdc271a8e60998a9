"""Runs a fault campaign: starts the cluster, injects and heals faults, and checks the results."""

import contextlib
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random

from millstream import MillstreamError
from tools.campaigns.faults.alerts.consumers import Consumers
from tools.campaigns.faults.alerts.workload import Alerts
from tools.campaigns.faults.archive import Archive
from tools.campaigns.faults.archive_checks import archive_backlog, awaited_eviction
from tools.campaigns.faults.backups.workload import Backups
from tools.campaigns.faults.catalogue import CLASSES, CLASSES_WITHOUT_FAILOVER
from tools.campaigns.faults.client_faults import complete_replicas, group_lag
from tools.campaigns.faults.copy_counts import CopyCounts
from tools.campaigns.faults.events import Events
from tools.campaigns.faults.fault import Fault, NotPossibleNow
from tools.campaigns.faults.pushes import Pushes
from tools.campaigns.faults.queues.workload import Queue
from tools.campaigns.faults.schedule import Plan, Planned, draw
from tools.campaigns.faults.schemas import Registrations
from tools.campaigns.faults.transaction_ends import note_final_state, unstable_offsets
from tools.campaigns.faults.unclean_elections import UncleanElections
from tools.campaigns.faults.verdict import Verdict, reach_verdict
from tools.campaigns.faults.world import FSYNC, GROUP, INPUT, PROCESSORS, RETIRED_READER, World

_TICK_S = 0.05
_ACTIVE_MAX = 3
# How long the remaining faults may take to heal at the end of the run.
_HEAL_S = 120.0
_FINAL_S = 330.0
# How long a healed cluster may make no progress. It is well above every transaction timeout.
_STALLED_S = 180.0
_PROGRESS_S = 30.0


@dataclass(slots=True)
class _Active:
    name: str
    fault: Fault
    until_s: float
    begun_s: float


@dataclass
class Campaign:
    """One run."""

    folder: Path
    plan: Plan
    say: Callable[[str], None]
    injected: Counter[str] = field(default_factory=Counter)
    impossible: Counter[str] = field(default_factory=Counter)
    # The monotonic time at which the cluster had fully recovered, in seconds.
    healed_s: float = float("inf")
    _active: list[_Active] = field(default_factory=list)

    def __post_init__(self) -> None:
        plan = self.plan
        archive = Archive(self.folder / "archive", backups=plan.backups) if plan.archive else None
        self.world = World(
            self.folder, Random(plan.seed), plan.rate, plan.disks, plan.transactions, archive
        )
        self.copies = CopyCounts(self.world)
        self.schemas = Registrations(self.world, plan.seed)
        self.events = Events(self.world)
        self.pushes = Pushes(self.world, plan.seed)
        self.backups = Backups(self.world, self.events, plan.seed) if plan.backups else None
        self.alerts = Alerts(self.world, plan.seed) if plan.alerts else None
        self.queue = Queue(self.world, plan.seed) if plan.queues else None

    def run(self) -> Verdict:
        """Run the campaign. Ctrl-C stops the faults early, but the results are still checked."""
        world, backups, alerts, plan = self.world, self.backups, self.alerts, self.plan
        elections = UncleanElections(world)
        try:
            world.start()
            elections.start()
            self.copies.start()
            self.schemas.start()
            self.pushes.start()
            self.events.start(late_s=plan.seconds / 2)
            if backups:
                backups.start()
            if alerts:
                alerts.start()
            if self.queue:
                self.queue.start()
            begin_s = time.monotonic()
            try:
                self._disturb(draw(plan.seed, plan.seconds, plan.classes, plan.skipped))
            except KeyboardInterrupt:
                self.say("interrupted: healing, checking")
            seconds = time.monotonic() - begin_s
            self.events.end_delay()
            if alerts:
                alerts.end_incidents()
            if backups:
                backups.begin_restores()
            self.say("healing")
            self._heal_all()
            settled_s, problems = self._settle()
            self.healed_s = time.monotonic()
            if backups:
                backups.begin_checks()
            if alerts:
                self.say("waiting for the alert of the stuck group")
                problems += _finish_consumers(alerts.consumers)
            self.say("stopping the clients")
            problems += self.pushes.finish()
            problems += self.schemas.finish()
            problems += self._end_clients()
            problems += self.events.finish()
            if self.queue:
                self.say("waiting for the queue")
                problems += _finish_queue(self.queue)
            if backups:
                self.say("waiting for erasures and restores")
                backups.wait()
            if world.archive:
                self.say("waiting for the archive")
                backlog = partial(archive_backlog, world, set(world.archive.bucket.keys()))
                problems += _wait_for_none("the archive's backlog", backlog)
                problems += _wait_for_none("pending evictions", partial(awaited_eviction, world))
            if alerts:
                self.say("waiting for notifications")
                problems += _wait_for_none("the awaited notifications", alerts.awaited)
            world.end(world.nodes("broker"))
            self.say("judging")
            verdict = reach_verdict(
                world,
                plan,
                backups,
                alerts,
                self.queue,
                self.schemas,
                self.pushes,
                seconds=seconds,
                healed_s=self.healed_s,
            )
            verdict.problems[:0] = problems + world.crashed_clients
            verdict.settled_s = settled_s
            return verdict
        finally:
            elections.stop()
            self.copies.stop()
            self.schemas.stop()
            self.pushes.stop()
            self.events.stop()
            if backups:
                backups.stop()
            world.stop()
            if alerts:
                alerts.stop()

    # Faults

    def _disturb(self, planned: list[Planned]) -> None:
        begin_s = told_s = time.monotonic()
        waiting = list(planned)
        while (now_s := time.monotonic()) < begin_s + self.plan.seconds:
            while waiting and waiting[0].at_s <= now_s - begin_s:
                self._begin(waiting.pop(0), now_s - begin_s)
            self._heal_due(now_s)
            self.world.tend()
            if self.queue:
                self.queue.disturb()
            if now_s - told_s > _PROGRESS_S:
                told_s = now_s
                self.say(f"{now_s - begin_s:.0f} s, faults so far: {sum(self.injected.values())}")
            time.sleep(_TICK_S)

    def _begin(self, planned: Planned, at_s: float) -> None:
        if planned.name in self.plan.skipped:
            self.impossible[planned.name] += 1
            return
        if len(self._active) >= _ACTIVE_MAX:
            self.impossible["too many at once"] += 1
            return
        random = Random(planned.seed)
        fault = random.choice(CLASSES[planned.name])(self.world, random)
        now_s = time.monotonic()
        try:
            text, lasting_s = fault.begin()
        except NotPossibleNow as error:
            self.impossible[planned.name] += 1
            self.say(f"{at_s:7.1f} {planned.name} skipped: {error}")
            return
        self.injected[planned.name] += 1
        self.say(f"{at_s:7.1f} {planned.name} {text} ({lasting_s:.1f} s)")
        self._active.append(_Active(planned.name, fault, now_s + lasting_s, now_s))

    def _heal_due(self, now_s: float) -> None:
        for active in list(self._active):
            if now_s >= active.until_s and active.fault.heal():
                self._active.remove(active)
                if active.name not in CLASSES_WITHOUT_FAILOVER:
                    self.world.failures.append((active.begun_s, time.monotonic()))

    def _heal_all(self) -> None:
        self.world.ending = True
        if self.queue:
            self.queue.heal()
        deadline_s = time.monotonic() + _HEAL_S
        while self._active or not self.world.replaced_page_cache():
            self._heal_due(float("inf"))
            if time.monotonic() > deadline_s:
                names = ", ".join(active.name for active in self._active)
                raise TimeoutError(f"not healed in {_HEAL_S:g} s: {names}")
            self.world.tend()
            time.sleep(_TICK_S)

    # Ending the run

    def _settle(self) -> tuple[float, list[str]]:
        world = self.world
        begin_s = time.monotonic()
        while True:
            try:
                complete_replicas(world)
                break
            except MillstreamError as error:
                self.say(f"cannot restore all replicas yet: {error.code}")
                if time.monotonic() - begin_s > _HEAL_S:
                    return time.monotonic() - begin_s, [f"could not restore all replicas: {error}"]
        try:
            world.settle(self.say)
        except TimeoutError as error:
            return time.monotonic() - begin_s, [f"the cluster did not recover: {error}"]
        return time.monotonic() - begin_s, []

    def _end_clients(self) -> list[str]:
        fleet = self.world.fleet
        problems = []
        # A writer waits for all outstanding responses, up to its delivery timeout.
        stuck = fleet.end("writer", 150)
        if self.plan.transactions:
            problems += self._end_transactions()
        lag = partial(group_lag, self.world, GROUP, FSYNC)
        problems += _wait_for_none("the lag of the group", lag)
        stuck += fleet.end("member") + fleet.end("reader")
        problems += [f"{name} did not exit and had to be killed" for name in stuck]
        problems += self._read_to_end("final-1", self.world.topic_list)
        if self.world.retired:
            problems += self._read_to_end(RETIRED_READER, self.world.retired_list)
        return problems

    def _read_to_end(self, name: str, topics: str) -> list[str]:
        fleet = self.world.fleet
        fleet.start(name, "final", topics=topics)
        fleet.wait(name, _FINAL_S)
        code = fleet.exit_code(name)
        with contextlib.suppress(ProcessLookupError):
            fleet.kill(name)
        return [] if code == 0 else [f"the final reader of {topics} exited with code {code}"]

    def _end_transactions(self) -> list[str]:
        """Let the processors finish their input, and wait until no transaction is open."""
        world = self.world
        unstable = partial(unstable_offsets, world)
        stuck = world.fleet.end("transactor", _STALLED_S)
        problems = _wait_for_none("open transactions", unstable)
        lag = partial(group_lag, world, PROCESSORS, INPUT)
        problems += _wait_for_none("the lag of the processors", lag)
        stuck += world.fleet.end("processor", _STALLED_S)
        problems += _wait_for_none("open transactions", unstable)
        try:
            note_final_state(world)
        except MillstreamError as error:
            problems.append(f"could not read the final state of transactions: {error}")
        return problems + [f"{name} did not exit and had to be killed" for name in stuck]


def _finish_consumers(consumers: Consumers) -> list[str]:
    """Let the stuck group's alert outlast a failover, and then repair it. Return the problems."""
    problems = _wait_for_none("the awaited alert", consumers.awaited_firing)
    consumers.fail_over()
    problems += _wait_for_none("the awaited judgement", consumers.awaited_firing)
    consumers.repair()
    problems += _wait_for_none("the awaited resolution", consumers.awaited_resolution)
    consumers.stop()
    return problems


def _finish_queue(queue: Queue) -> list[str]:
    """Let the workers finish all jobs, and read the dead letters. Return the problems."""
    stuck = queue.end_jobs()
    problems = _wait_for_none("the depth of the queue", queue.unfinished)
    stuck += queue.end_workers()
    try:
        queue.read_dead_letters()
    except (MillstreamError, TimeoutError) as error:
        problems.append(f"could not read the dead letters: {error}")
    return problems + [f"{name} did not exit and had to be killed" for name in stuck]


def _wait_for_none(what: str, measure: Callable[[], dict[str, int]]) -> list[str]:
    """Wait until ``measure`` returns no counts. Return a problem if their sum stops falling, so
    that a slow machine may take as long as it needs."""
    lowest, fell_s = float("inf"), time.monotonic()
    while True:
        try:
            left = measure()
        except MillstreamError as error:
            left = {error.code: 0}
        else:
            if not left:
                return []
            if sum(left.values()) < lowest:
                lowest, fell_s = sum(left.values()), time.monotonic()
        if time.monotonic() - fell_s > _STALLED_S:
            return [f"{what} did not decrease for {_STALLED_S:g} s: {left}"]
        time.sleep(0.25)
