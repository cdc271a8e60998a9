"""A simulated queue finishes every job, and locks each for one worker at a time, under faults."""

from dataclasses import replace

import pytest

from tests.simulation.world.plan import SLOW_SYNC_S
from tests.simulation.world.queues.plans import QUEUE_SCENES, draw_queue_plan
from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell
from tests.suites import cases

# The faults that prove that a scene has reached its situation.
STRUCK = {
    "queue-writes-lost": {"lose_queue_writes", "kill_coordinator"},
    "locks-grow-and-shrink": {"change_lock_duration", "kill_coordinator"},
    "frozen-queue": {"pause_member", "pause_coordinator"},
    "dead-letters-held-up": {"pause", "kill"},
    "jobs-outlive-retention": {"pause_member", "kill", "lose_queue_writes"},
    "jobs-outlive-default-retention": {"pause_member", "kill", "lose_queue_writes"},
}
QUICK = ["queue-writes-lost", "jobs-outlive-retention", "jobs-outlive-default-retention"]


@pytest.mark.parametrize("name", cases(STRUCK, default=QUICK))
def test_a_queue_keeps_its_locks_acceptances_and_jobs(name: str) -> None:
    plan = draw_scene(name, 1, QUEUE_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert STRUCK[name] <= report.faults.keys()
    for what in ("accepted", "released", "renewed", "dead_letters"):
        assert report.counts[f"queue_{what}"] > 0
    if name == "jobs-outlive-default-retention":
        assert report.counts["queue_default_protections"] == len(plan.topics)


@pytest.mark.full
@pytest.mark.parametrize("seed", [2, 4, 13])
def test_a_queue_survives_random_faults(seed: int) -> None:
    plan = draw_queue_plan(seed)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.counts["queue_accepted"] > 0


@pytest.mark.full
def test_a_queue_with_a_slow_disk_and_few_locks_finishes_its_backlog() -> None:
    plan = draw_queue_plan(77756365)
    assert plan.queue is not None
    assert (plan.queue.locks_max, plan.queue.delayed_burst) == (10, 550)
    assert SLOW_SYNC_S in plan.sync_s
    report = play(plan)
    assert report.violations == [], tell(plan, report)


def test_without_faults_no_worker_loses_a_lock_and_a_seed_replays_exactly() -> None:
    plan = draw_queue_plan(2, faults=False)
    assert plan.queue is not None
    queue = replace(plan.queue, lock_duration_ms=1_000, pause_s=0.05, delayed_burst=0)
    plan = replace(plan, lasts_s=2.0, queue=queue)
    report, again = play(plan), play(plan)
    assert report.violations == [], tell(plan, report)
    counts = report.counts
    assert counts["queue_renewed"] > 0
    assert counts["queue_locks_lost"] == 0
    assert counts["queue_accepted"] + counts["queue_dead_letters"] == counts["queue_jobs"]
    assert (report.trace, report.events) == (again.trace, again.events)
