"""The simulated cluster seals and merges its logs under faults."""

import pytest

from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.sealing.plans import SEALING_SCENES
from tests.simulation.world.shrink import tell
from tests.suites import cases

# The counters that prove that a scene has reached its situation.
REACHED = {
    "follower-behind-sealing": {"merges", "fills", "sealed_catch_ups", "workers_killed"},
    "sealed-transactions": {"merges", "fills", "sealed_catch_ups", "seals_with_aborts"},
    "sealed-records-deleted": {"sealed_trims", "sealed_catch_ups"},
    "sealed-then-compacted": {"seals", "unseals"},
}


@pytest.mark.parametrize("name", cases(REACHED, default=["sealed-transactions"]))
def test_sealing_keeps_the_invariants(name: str) -> None:
    plan = draw_scene(name, 1, SEALING_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert REACHED[name] <= report.counts.keys()


@pytest.mark.full
def test_power_failures_during_sealing_are_harmless_and_deterministic() -> None:
    plan = draw_scene("power-while-sealing", 1, SEALING_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.branches["34: recovery of an unclean stop"] >= 3
    assert play(plan).trace == report.trace
