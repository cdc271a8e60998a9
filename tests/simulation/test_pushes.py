"""Pushes that share batches keep their promises under faults."""

from tests.simulation.world.pushes import draw_push_plan
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell


def test_pushes_in_shared_batches_are_stored_once_and_in_order() -> None:
    plan = draw_push_plan(1)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.faults
    assert report.counts["shared_batches_read"] > 0
    assert report.counts["push_error_DEADLINE_EXCEEDED"] > 0
