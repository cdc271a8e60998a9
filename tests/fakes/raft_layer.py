"""Selects the kind of schedule and the number of voters for a seed that tests the safety layer."""

from collections.abc import Callable, Collection
from functools import partial

from millstream_raft.rules import ALL_RULES, RaftRule
from tests.fakes.raft_cluster import SCENARIO_RULES, LayeredNode
from tests.fakes.raft_empty_voters import EmptyVoterSchedule
from tests.fakes.raft_layer_schedule import LayerSchedule
from tests.fakes.raft_membership_schedule import MembershipSchedule, TimedMembershipSchedule
from tests.fakes.raft_schedule import Schedule
from tests.fakes.raft_timed_schedule import TIMES, TimedSchedule

#: The rules that only a schedule with membership changes needs.
MEMBERSHIP_RULES = frozenset(
    (
        RaftRule.ONE_CHANGE_AT_A_TIME,
        RaftRule.OWN_TERM_BEFORE_CHANGE,
        RaftRule.OWN_TERM_BEFORE_LEARNERS,
    )
)
#: The initial numbers of voters. The length has no factor in common with the other cycles of seeds.
_INITIAL_VOTERS = (3, 1, 4, 2, 3, 5, 4)


def voters_of(seed: int) -> int:
    """Return a seed's default number of voters."""
    return 5 if seed % 2 else 3


def layer_schedule(seed: int, count: int = 0, dropped: Collection[RaftRule] = ()) -> Schedule:
    """Return a schedule without the ``dropped`` rules. ``count`` is 3, 5, or 0 for the seed's
    default. Every third seed gives a timed schedule."""
    count = count or voters_of(seed)
    if seed % 3 == 0:
        rules = ALL_RULES.difference(dropped)
        return TimedSchedule(seed, count, partial(LayeredNode, rules=rules, **TIMES))
    return LayerSchedule(
        seed, count, partial(LayeredNode, rules=SCENARIO_RULES.difference(dropped))
    )


def membership_schedule(seed: int, count: int = 0, dropped: Collection[RaftRule] = ()) -> Schedule:
    """Like ``layer_schedule``, but with membership changes. ``count`` is the initial number of
    voters, from 1 to 5, or 0 for the seed's default."""
    count = count or _INITIAL_VOTERS[seed % len(_INITIAL_VOTERS)]
    if seed % 3 == 0:
        return TimedMembershipSchedule(seed, count, rules=ALL_RULES.difference(dropped), **TIMES)
    return MembershipSchedule(seed, count, rules=SCENARIO_RULES.difference(dropped))


def empty_voter_schedule(seed: int, count: int = 0, dropped: Collection[RaftRule] = ()) -> Schedule:
    """Like ``layer_schedule``, but from the first installation on, and with lost disks."""
    make = partial(LayeredNode, rules=SCENARIO_RULES.difference(dropped))
    return EmptyVoterSchedule(seed, count or voters_of(seed), make)


def schedule_for(rule: RaftRule) -> Callable[..., Schedule]:
    """Return the kind of schedule that can show that a rule is needed."""
    if rule in (RaftRule.OWN_HISTORY_ONLY, RaftRule.BEGIN_ONLY_IF_ALL_EMPTY):
        return empty_voter_schedule
    return membership_schedule if rule in MEMBERSHIP_RULES else layer_schedule


def mixed_schedule(seed: int, count: int = 0, dropped: Collection[RaftRule] = ()) -> Schedule:
    """Return a schedule with membership changes for three of five seeds, and otherwise one with
    fixed voters. Those need at least three voters."""
    is_fixed = seed % 5 < 2 and count not in (1, 2)
    return (layer_schedule if is_fixed else membership_schedule)(seed, count, dropped)
