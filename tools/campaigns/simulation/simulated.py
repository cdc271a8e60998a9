"""The code that simulation campaigns share: their totals, and the loop that runs the seeds.

Each failing schedule is shrunk, and its events are printed to stderr. Variables:

- MINUTES: runs for this long, and overrides any other limit. Only the schedule in progress is
  finished after that, and shrinking stops.
- FIRST_SEED: the first seed.
- JOBS: the number of parallel processes.
- RESUME: a file that stores the totals, so that an interrupted campaign continues with the next
  seed.
- SHRINK=0: prints failing schedules without shrinking them.
- STOP=1: stops at the first failing schedule.
"""

import json
import os
import signal
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import closing
from dataclasses import asdict, dataclass, field
from itertools import count
from multiprocessing import active_children, get_context, parent_process
from pathlib import Path
from threading import Thread
from typing import Self

from tests.simulation.world import schedule
from tests.simulation.world.backups.clone_plans import ClonePlan
from tests.simulation.world.backups.clones import play_clones
from tests.simulation.world.plan import Plan
from tests.simulation.world.schedule import Report
from tests.simulation.world.shrink import shrink, tell
from tools.figures import integer, progress

_PROGRESS_EVERY = 25
# The schedules queued per process. Some take ten times as long as others.
_AHEAD = 4


@dataclass
class Totals:
    """The totals of a campaign so far."""

    first_seed: int
    schedules: int = 0
    events: int = 0
    seconds: float = 0.0
    counts: dict[str, int] = field(default_factory=dict)
    violations: dict[str, int] = field(default_factory=dict)
    failing_seeds: list[int] = field(default_factory=list)

    @classmethod
    def resumed(cls) -> Self:
        """Load the totals from the RESUME file, or return empty totals if there is no such file."""
        path = _resume()
        if path is not None and path.exists():
            return cls(**json.loads(path.read_text()))
        return cls(integer("FIRST_SEED", 1))

    def add(self, report: Report) -> None:
        """Add the report of one schedule."""
        self.schedules += 1
        self.events += report.events
        self.counts = added(self.counts, report.counts)
        self.violations = added(self.violations, Counter(sorted(report.names)))
        if report.violations:
            self.failing_seeds.append(report.seed)

    @property
    def broken(self) -> int:
        """The total number of violations."""
        return sum(self.violations.values())


def added(ones: dict[str, int], others: dict[str, int]) -> dict[str, int]:
    """Sums by name."""
    return dict(Counter(ones) + Counter(others))


def play(plan: Plan) -> Report:
    """Run a schedule of one cluster, or of a cluster and its clones."""
    return play_clones(plan) if isinstance(plan, ClonePlan) else schedule.play(plan)


def play_on(
    totals: Totals,
    draw: Callable[[int], Plan],
    enough: Callable[[], bool],
    say: Callable[[], str],
) -> None:
    """Run the schedule that ``draw`` returns for each seed, until ``enough`` returns True or
    MINUTES have passed. An interrupt stops the run early."""
    minutes, resume = integer("MINUTES", 0), _resume()
    shrinks, stops = bool(integer("SHRINK", 1)), bool(integer("STOP", 0))
    begin, before_s = time.monotonic(), totals.seconds

    def is_time_up() -> bool:
        return bool(minutes) and before_s + time.monotonic() - begin >= minutes * 60

    plans = (draw(seed) for seed in count(totals.first_seed + totals.schedules))
    try:
        with closing(_played(plans, integer("JOBS", 1))) as played:
            while not (is_time_up() if minutes else enough()):
                plan, report = next(played)
                totals.seconds = before_s + time.monotonic() - begin
                totals.add(report)
                if report.violations:
                    if shrinks:
                        names = ", ".join(sorted(report.names))
                        progress(f"seed {plan.seed} failed with {names}; shrinking its schedule")
                        plan, report = shrink(plan, report, play, is_time_up=is_time_up)
                    progress(tell(plan, report))
                    if stops:
                        break
                if totals.schedules % _PROGRESS_EVERY == 0:
                    progress(f"{say()}, {totals.broken} violations")
                if resume is not None:
                    resume.write_text(json.dumps(asdict(totals)))
    except KeyboardInterrupt:
        progress("interrupted")
    totals.seconds = before_s + time.monotonic() - begin


def _played(plans: Iterator[Plan], jobs: int) -> Iterator[tuple[Plan, Report]]:
    """Run the plans in ``jobs`` parallel processes, and yield each with its report, in order."""
    if jobs == 1:
        for plan in plans:
            yield plan, play(plan)
        return
    pool = ProcessPoolExecutor(jobs, get_context("spawn"), _begin_player)
    under_way: deque[tuple[Plan, Future[Report]]] = deque()
    try:
        while True:
            while len(under_way) < jobs * _AHEAD:
                plan = next(plans)
                under_way.append((plan, pool.submit(play, plan)))
            plan, report = under_way.popleft()
            yield plan, report.result()
    finally:
        # Otherwise the pool would finish the schedules that it has queued for its processes.
        for player in active_children():
            player.terminate()
        pool.shutdown(cancel_futures=True)


def _begin_player() -> None:
    """Set up a worker process to ignore interrupts, and to exit when its parent exits."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    parent = parent_process()
    assert parent is not None

    def outlive() -> None:
        parent.join()
        os._exit(1)

    Thread(target=outlive, daemon=True).start()


def _resume() -> Path | None:
    return Path(os.environ["RESUME"]) if os.environ.get("RESUME") else None
