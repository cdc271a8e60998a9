"""Followers of the simulated cluster copy their leaders' sealed segments under faults."""

import pytest

from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.sealing.copy_plans import COPY_SCENES
from tests.simulation.world.shrink import tell
from tests.suites import cases

# The counters that prove that a scene has reached its situation.
REACHED = {
    "forged-copies": {"forged_copies", "mirrored_seals", "mirrored_merges"},
    "interrupted-mirrors": {"faults_in_mirrors", "mirrored_seals"},
    "power-after-copies": {"mirrored_seals", "catch_up_copies"},
    "corrupt-copies": {"sealed_jobs_failed", "catch_up_copies"},
    "new-replica-leads": {"catch_up_copies"},
    "erasure-in-copies": {"erasures", "faults_in_mirrors", "faults_in_catch_ups"},
    "trims-in-copies": {"sealed_trims", "faults_in_mirrors", "faults_in_catch_ups"},
    "transactions-in-catch-ups": {"seals_with_aborts", "faults_in_catch_ups"},
}


@pytest.mark.parametrize("name", cases(REACHED, default=["forged-copies"]))
def test_sealed_copies_keep_the_invariants(name: str) -> None:
    plan = draw_scene(name, 1, COPY_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert REACHED[name] <= report.counts.keys()
    assert report.branches["61: result copied"]


@pytest.mark.full
def test_interrupted_catch_ups_are_harmless_and_deterministic() -> None:
    plan = draw_scene("interrupted-catch-ups", 1, COPY_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert {"catch_up_copies", "faults_in_catch_ups"} <= report.counts.keys()
    assert play(plan).trace == report.trace
