"""The simulated cluster archives, evicts and reads its logs under faults."""

import pytest

from tests.simulation.world.archive.plans import ARCHIVE_SCENES
from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell
from tests.suites import cases

# The counters that prove that a scene has reached its situation.
REACHED = {
    "unreliable-archive": {"archive_failed_gets", "archive_slow_requests"},
    "deposed-uploaders": {"deposed_uploads", "abandoned_objects_deleted", "archived_merges"},
    "refused-commits": {"archive_failed_puts", "abandoned_objects_deleted"},
    "archived-transactions": {"archived_aborts", "manifests_with_pages"},
    "archived-records-deleted": {"archived_trims", "archived_partitions_deleted"},
    "disk-replaced": {"restarts_at_local_start"},
    "tiering-switched-off": {"settings_changed"},
    "archive-ahead-of-leader": {"archiving_resumed"},
}
ALWAYS_REACHED = {"evictions", "archived_reads", "superseded_objects_deleted"}


@pytest.mark.parametrize("name", cases(REACHED, default=["deposed-uploaders"]))
def test_archiving_keeps_the_invariants(name: str) -> None:
    plan = draw_scene(name, 1, ARCHIVE_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert REACHED[name] | ALWAYS_REACHED <= report.counts.keys()


@pytest.mark.full
def test_interrupted_commits_are_harmless_and_deterministic() -> None:
    plan = draw_scene("interrupted-commits", 1, ARCHIVE_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.faults["kill"] > 0
    assert play(plan).trace == report.trace
