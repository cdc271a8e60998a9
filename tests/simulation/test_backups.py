"""The simulated cluster takes backups and erases records under faults, and is then restored."""

import pytest

from tests.simulation.world.backups.plans import BACKUP_SCENES
from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell
from tests.suites import cases

# The counters that prove that a scene has reached its situation.
REACHED = {
    "transactions-at-cuts": set(),
    "deletions-after-backups": {"points_with_trims", "points_sharing_archive"},
    "erasure-of-deleted-records": {"erasures", "points_with_deleted_topics"},
    "erasure-between-elections": {"erasures", "preferred_elections"},
    "unclean-election-in-erasure": {"erasures", "unclean_elections", "forced_backups"},
}


@pytest.mark.parametrize("name", cases(REACHED, default=["erasure-of-deleted-records"]))
def test_backups_keep_the_invariants(name: str) -> None:
    plan = draw_scene(name, 1, BACKUP_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert REACHED[name] | {"points", "restores"} <= report.counts.keys()


@pytest.mark.parametrize("name", ["backups-to-unreliable-archive", "backups-with-slow-leader"])
def test_a_degraded_cluster_keeps_taking_complete_backups(name: str) -> None:
    plan = draw_scene(name, 1, BACKUP_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert {"transactions_committed", "restores"} <= report.counts.keys()


@pytest.mark.full
@pytest.mark.parametrize(
    ("name", "counter"),
    [
        ("commits-during-cuts", "transactions_committed"),
        ("crashes-while-seeding", "crashes_in_seeding"),
        ("restore-with-slow-broker", "seals"),
    ],
)
def test_cuts_and_restores_survive_targeted_faults(name: str, counter: str) -> None:
    plan = draw_scene(name, 1, BACKUP_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert {counter, "restores"} <= report.counts.keys()


@pytest.mark.full
def test_interrupted_erasures_complete_and_are_deterministic() -> None:
    plan = draw_scene("interrupted-erasures", 1, BACKUP_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.faults["crash_point"] > 0
    assert report.counts["erasures"] >= 2
    assert play(plan).trace == report.trace
