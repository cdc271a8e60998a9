"""A simulated cluster raises its metadata version, and keeps its invariants under faults."""

from typing import Any

import pytest

from millstream_metadata.metadata_version import LATEST_VERSION
from tests.simulation.world import schedule
from tests.simulation.world.nodes import LAST_HELD_BACK_SEED
from tests.simulation.world.plan import draw_plan
from tests.simulation.world.world import World


def test_a_cluster_reaches_the_latest_metadata_version(monkeypatch: pytest.MonkeyPatch) -> None:
    worlds: list[World] = []

    def recorded(*arguments: Any, **options: Any) -> World:
        worlds.append(World(*arguments, **options))
        return worlds[-1]

    monkeypatch.setattr(schedule, "World", recorded)
    plan = draw_plan(LAST_HELD_BACK_SEED + 1, replication_factor=3)
    assert schedule.play(plan).violations == []
    (world,) = worlds
    assert {one.app.controller.image.metadata_version for one in world.metadata} == {LATEST_VERSION}
