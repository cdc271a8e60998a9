"""Each rule of the layer is needed: a random schedule breaks something without it, and nothing with
it. The seeds are ones that ``make campaign NAME=raft-fuzz DROP=all SEEDS=2500`` found; whoever
changes what happens in a schedule, or how often, takes new ones from there."""

import pytest

from millstream_raft.rules import ALL_RULES, RaftRule
from tests.fakes.raft_layer import MEMBERSHIP_RULES, schedule_for
from tests.fakes.raft_schedule import play_out
from tests.fakes.raft_witness import Violation

SEEDS = {
    RaftRule.ACK_OF_THIS_TERM: 343,
    RaftRule.LEARN_NEWER_TERM: 9,
    RaftRule.STALE_TERM_NOTICE: 9,
    RaftRule.COMMIT_ONLY_VERIFIED: 94,
    RaftRule.BACK_OFF_ONLY_DOWN: 7,
    RaftRule.IGNORE_OLD_SNAPSHOT: 403,
    RaftRule.STAY_WITH_LEADER: 30,
    RaftRule.TRUNCATE_ONLY_ON_CONFLICT: 46,
    RaftRule.KEEP_TAIL_BEHIND_SNAPSHOT: 64,
    RaftRule.ONE_CHANGE_AT_A_TIME: 14,
    RaftRule.OWN_TERM_BEFORE_CHANGE: 5,
    RaftRule.OWN_TERM_BEFORE_LEARNERS: 47,
    RaftRule.OWN_HISTORY_ONLY: 6,
    RaftRule.BEGIN_ONLY_IF_ALL_EMPTY: 59,
}


def test_every_rule_has_a_seed():
    assert SEEDS.keys() == ALL_RULES


@pytest.mark.parametrize("rule", SEEDS, ids=lambda rule: rule.name)
def test_schedule_shows_that_a_rule_is_needed(rule):
    with pytest.raises(Violation):
        play_out(schedule_for(rule)(SEEDS[rule], dropped={rule}))


@pytest.mark.parametrize("rule", SEEDS, ids=lambda rule: rule.name)
def test_layer_survives_the_same_schedule(rule):
    schedule = play_out(schedule_for(rule)(SEEDS[rule]))
    assert schedule.happened["changed"] if rule in MEMBERSHIP_RULES else schedule.leaders
