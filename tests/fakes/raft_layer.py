"""Selects the kind of schedule and the number of voters for a seed that tests the safety layer."""

from collections.abc import Collection
from functools import partial

from millstream_raft.rules import ALL_RULES, Rule
from tests.fakes.raft_cluster import SCENARIO_RULES, LayeredNode
from tests.fakes.raft_layer_schedule import LayerSchedule
from tests.fakes.raft_schedule import Schedule
from tests.fakes.raft_timed_schedule import TIMES, TimedSchedule


def voters_of(seed: int) -> int:
    """Return a seed's default number of voters."""
    return 5 if seed % 2 else 3


def layer_schedule(seed: int, count: int = 0, dropped: Collection[Rule] = ()) -> Schedule:
    """Return a schedule without the ``dropped`` rules. ``count`` is 3, 5, or 0 for the seed's
    default. Every third seed gives a timed schedule."""
    count = count or voters_of(seed)
    if seed % 3 == 0:
        rules = ALL_RULES.difference(dropped)
        return TimedSchedule(seed, count, partial(LayeredNode, rules=rules, **TIMES))
    return LayerSchedule(
        seed, count, partial(LayeredNode, rules=SCENARIO_RULES.difference(dropped))
    )
