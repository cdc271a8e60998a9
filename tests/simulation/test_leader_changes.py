"""A planned move loses no record, and a failover brings back no trimmed record."""

import pytest

from millstream_server.broker.lifecycle import reconciler
from millstream_server.broker.state.partition import Partition
from tests.simulation.world.plan import Fault, WriterPlan
from tests.simulation.world.promises import Promises
from tests.simulation.world.scenes import draw_scene, leads, link, scene_plan
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell

SEED = 101


def test_planned_moves_keep_records_with_acks_1() -> None:
    plan = draw_scene("planned-moves", SEED)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.branches["2: leader changed"] >= 5
    assert "14: log cut to agree with its leader" not in report.branches


def test_a_leader_that_does_not_wait_for_its_followers_is_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Partition, "lagging", lambda *_: [])
    report = play(draw_scene("planned-moves", SEED))
    assert "lost-write" in dict(report.violations)


@pytest.mark.parametrize(
    "faults",
    [
        pytest.param([link(2, "cut_one_way", 0, 1, 6), *leads(2.5, 1)], id="successor lags"),
        pytest.param(
            [
                Fault(2, "kill_metadata", lasts_s=4),
                *(link(4, "cut_one_way", 0, follower, 1.5) for follower in (1, 2)),
                Fault(4.3, "terminate", lasts_s=9),
            ],
            id="shutdown without a controller",
        ),
    ],
)
def test_a_disturbed_move_loses_no_record(
    faults: list[Fault], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Promises, "excuses", lambda *_: False)
    writer = WriterPlan(0, "1", idempotent=False, pause_s=0.05, bytes_max=40)
    plan = scene_plan(faults, writer, lag_ms=10_000, seed=SEED)
    report = play(plan)
    assert report.violations == [], tell(plan, report)


def test_a_trim_survives_a_failover_to_a_replica_that_missed_it() -> None:
    plan = draw_scene("trim-missed", SEED)
    report = play(plan)
    assert report.violations == [], tell(plan, report)


def test_a_leader_that_does_not_repeat_a_trim_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconciler, "reapply_trims", lambda *_: None)
    report = play(draw_scene("trim-missed", SEED))
    assert [name for name, _ in report.violations] == ["trim-undone"]
