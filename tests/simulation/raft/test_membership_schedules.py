"""Random schedules with membership changes break nothing, and find every planted bug.
``make campaign NAME=raft-fuzz`` runs more seeds."""

import pytest

from tests.fakes.raft_layer import membership_schedule
from tests.fakes.raft_membership_bugs import BUGS
from tests.fakes.raft_schedule import play_out
from tests.fakes.raft_witness import Violation
from tests.simulation.raft.campaign import Campaign

#: By bug, a seed that finds it and the violation. If the schedules change,
#: ``make campaign NAME=raft-fuzz PLANT=all SEEDS=2500`` prints new seeds.
FINDS = {
    "effect_on_commit": (1, "commits without a majority"),
    "survives_truncation": (4, "not that of the log"),
    "snapshot_without_membership": (1, "snapshot has a wrong membership"),
    "snapshot_with_newest_membership": (4, "snapshot has a wrong membership"),
    "learners_count": (1, "no progress"),
    "learners_stand": (2, "leads that is no voter"),
    "stale_match_index": (2, "counts entries that a voter lacks"),
    "rejoined_id_votes": (32, "could be elected"),
    "identity_without_membership": (1, "not that of the log"),
    "removal_before_commit": (2, "could elect nobody"),
}


@pytest.mark.full
def test_membership_changes_amid_faults_break_nothing():
    campaign = Campaign(membership_schedule)
    campaign.play(iter(range(1, 43)))
    assert dict(campaign.all.found) == {}
    assert set(campaign.by_nodes) == {1, 2, 3, 4, 5}
    assert campaign.events["changed"] > 100
    assert campaign.events["formatted"] > 10
    assert campaign.events["stayed_down"] > 10
    assert campaign.events["progress_waived"] == 0


def test_same_seed_makes_the_same_changes_twice():
    first, second = (play_out(membership_schedule(2)) for _ in range(2))
    assert first.oracle.memberships == second.oracle.memberships
    assert first.happened == second.happened


@pytest.mark.parametrize("bug", BUGS)
def test_planted_bug_is_found(bug):
    seed, violation = FINDS[bug]
    with BUGS[bug](), pytest.raises(Violation, match=violation):
        play_out(membership_schedule(seed))
