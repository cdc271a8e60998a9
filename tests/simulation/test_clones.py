"""Clones and rolled-back clusters neither mix their records into a backup, nor discard any."""

from tests.simulation.world.backups.clone_plans import draw_clone_plan
from tests.simulation.world.backups.clones import play_clones
from tests.simulation.world.shrink import tell


def test_backups_keep_their_last_copies_and_the_schedule_is_deterministic() -> None:
    plan = draw_clone_plan(4)
    report = play_clones(plan)
    assert report.violations == [], tell(plan, report)
    assert {"separate_backups_complete", "separate_backups_rejected"} <= report.counts.keys()
    assert play_clones(plan).trace == report.trace
