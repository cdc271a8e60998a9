"""The simulated cluster masks and drops records under faults."""

import pytest

from tests.simulation.world.policies.plans import POLICY_SCENES
from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell
from tests.suites import cases

# The counters that prove that a scene has reached its situation.
REACHED = {
    "leader-learns-policy-late": {"policies_confirmed", "kafka_acknowledged"},
    "policies-come-and-go": {"policy_workers_killed", "kafka_acknowledged"},
    "sealed-gaps": {"merges", "fills", "sealed_catch_ups", "transactions_committed"},
}


@pytest.mark.parametrize("name", cases(REACHED, default=["policies-come-and-go", "sealed-gaps"]))
def test_no_disk_gets_a_value_that_a_policy_covers(name: str) -> None:
    plan = draw_scene(name, 1, POLICY_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert REACHED[name] <= report.counts.keys()
    assert report.counts["covered_hush"] > 0
    assert report.counts["covered_secret"] > 0
