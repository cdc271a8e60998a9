"""A deleted key stays deleted on every replica, whichever way a replica misses its tombstone."""

import pytest

from millstream_server.broker.replication.followed_partition import FollowedPartition
from tests.simulation.world.deletion_scenes import DELETION_SCENES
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
