"""Random programs use every call of the consumer, which keeps its contract under faults."""

import ast
from dataclasses import replace
from pathlib import Path

import pytest

from millstream import AsyncConsumer
from tests.simulation.world import consumers
from tests.simulation.world.group_plan import draw_group_plan
from tests.simulation.world.plan import ConsumerPlan, Plan
from tests.simulation.world.scenes import SLOW, scene_plan
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell

# These methods change neither a position nor a commit.
QUERIES = {
    "beginning_offsets",
    "committed",
    "committed_offsets",
    "end_offsets",
    "lag",
    "offsets_for_times",
    "subscription",
}


def plan_with(*programs: ConsumerPlan, **others: object) -> Plan:
    writer = replace(SLOW, pause_s=0.1)
    return scene_plan((), writer, partitions=3, coordinators=1, consumers=programs, **others)


def methods_called_by_programs() -> set[str]:
    called = set()
    for path in Path(consumers.__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            match node:
                case ast.Call(func=ast.Attribute(value=owner, attr=name)):
                    if ast.unparse(owner) in ("consumer", "self._consumer", "AsyncConsumer"):
                        called.add(name)
    return called


def test_the_programs_call_every_public_method_of_the_consumer_except_queries() -> None:
    methods = {name for name in dir(AsyncConsumer) if not name.startswith("_")}
    public = {name for name in methods if callable(getattr(AsyncConsumer, name, None))}
    assert public - methods_called_by_programs() == QUERIES


def test_members_with_random_programs_keep_the_contract() -> None:
    plan = plan_with(
        ConsumerPlan(is_alone=False, auto_commit=True),
        ConsumerPlan(is_alone=False, auto_commit=True, max_poll_interval_ms=1_500),
        ConsumerPlan(is_alone=False, auto_commit=False),
        lasts_s=10.0,
    )
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.counts["program_records"] > 100


@pytest.mark.full
def test_a_self_assigned_consumer_keeps_its_offsets_beyond_the_retention() -> None:
    plan = plan_with(ConsumerPlan(is_alone=True, auto_commit=True), expires_offsets=True)
    report = play(plan)
    assert report.violations == [], tell(plan, report)


@pytest.mark.full
@pytest.mark.parametrize("seed", [1, 2])
def test_random_programs_keep_the_contract_under_faults(seed: int) -> None:
    plan = draw_group_plan(seed)
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.counts["program_records"]
