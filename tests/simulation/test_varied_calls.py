"""Producers, transactions and queue workers keep their promises in every public call."""

import pytest

from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell
from tests.simulation.world.varied_plan import draw_varied_plan

CALLS = {
    "writer": ("send_one", "send_nowait", "send_and_wait", "send_many", "flush", "purge"),
    "program": ("block", "single_calls", "process"),
    "worker": ("receive", "flush", "process"),
}


@pytest.mark.parametrize(("client", "seed"), [("writer", 3), ("program", 1), ("worker", 2)])
def test_random_calls_and_cancellations_lose_nothing(client: str, seed: int) -> None:
    plan = draw_varied_plan(seed).with_faults(())
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    for call in (*CALLS[client], "calls_cancelled"):
        assert report.counts[f"{client}_{call}"] > 0
