"""The simulated cluster deletes nothing while its clocks are wrong."""

import pytest

from tests.simulation.world.plan import Fault
from tests.simulation.world.scenes import scene_plan
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell

AHEAD, BEHIND = 0, 1


@pytest.mark.parametrize(
    ("error", "share", "other"),
    [
        (AHEAD, 1.0, "step_down"),
        (AHEAD, 1.0, "kill_all"),
        (BEHIND, 1.0, "kill"),
        (AHEAD, 0.5, "kill"),
    ],
)
def test_no_replica_deletes_a_record(error, share, other):
    faults = [
        Fault(2.0, "wrong_clocks", error, amount=share, lasts_s=5.0),
        Fault(2.1, other, lasts_s=0.5),
    ]
    plan = scene_plan(faults, voters=3)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert {"wrong_clocks", other} <= report.faults.keys()
