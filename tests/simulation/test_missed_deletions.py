"""A deleted key stays deleted on every replica, whichever way a replica misses its tombstone."""

import pytest

from millstream_server.broker.lifecycle.former_replicas import FormerReplicas
from millstream_server.broker.replication.followed_partition import FollowedPartition
from tests.simulation.world.deletion_scenes import DELETION_SCENES, moved_away_for_good
from tests.simulation.world.scenes import draw_scene
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell


@pytest.mark.parametrize("name", DELETION_SCENES)
def test_a_stale_log_is_replaced(name: str) -> None:
    plan = draw_scene(name, 1, DELETION_SCENES)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.counts["stale_logs"]


def test_a_follower_that_continues_a_stale_log_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FollowedPartition, "_accepts_horizon", lambda *_: True)
    report = play(draw_scene("moved-away-and-back", 1, DELETION_SCENES))
    assert report.names == {"replicas-differ-in-key"}


def test_a_returning_broker_deletes_the_log_that_moved_away(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plan = moved_away_for_good()
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert "unserved_logs" not in report.counts
    monkeypatch.setattr(FormerReplicas, "compare", lambda *_: None)
    assert play(plan).counts["unserved_logs"] == 1
