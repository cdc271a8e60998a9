"""Short raft-kill runs: a real metadata quorum under load is killed, paused and corrupted."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from tools.campaigns.raft.kill import ALL, BRIEF, LEADER, PAUSE, REPLACE, RETURN, UNSAFE, Campaign
from tools.campaigns.raft.quorum_damage import Damage, Fate, flip_bit, truncate

pytestmark = pytest.mark.campaign


async def run(
    folder: Path, rounds: Sequence[str], damages: Sequence[Damage], both: Sequence[Damage] = ()
) -> Campaign:
    campaign = Campaign(folder, seed=1)
    await campaign.run(rounds, damages, both)
    assert campaign.tally.lost == []
    assert campaign.tally.violations == []
    assert campaign.tally.wrong == []
    assert campaign.tally.undecided == 0
    assert campaign.record.acknowledged > 100
    assert campaign.record.repeated > 0
    return campaign


async def test_killed_and_stopped_voters_lose_nothing_and_tell_no_old_story(tmp_path: Path) -> None:
    campaign = await run(tmp_path, [LEADER, ALL, PAUSE, BRIEF], [])
    assert campaign.tally.kills == 4
    assert campaign.record.retried > 0
    assert campaign.tally.answered_paused > 0


async def test_the_membership_changes_while_voters_are_killed(tmp_path: Path) -> None:
    campaign = Campaign(tmp_path, seed=1)
    await campaign.run([REPLACE, RETURN, UNSAFE], [])
    assert campaign.tally.broken == []
    assert campaign.record.acknowledged > 100
    voters = {voter.node_id for voter in campaign.members.voters}
    assert len(voters) == 3
    assert 6 in voters
    assert campaign.faults.strikes.overlapping > 0


async def test_a_damaged_voter_refuses_or_comes_back_right(tmp_path: Path) -> None:
    damages = [Damage("metadata/vote", flip_bit), Damage("metadata/journal", truncate)]
    both = [Damage("metadata/snapshot", flip_bit)]
    campaign = await run(tmp_path, [], damages, both)
    assert campaign.tally.fates["flip_bit of metadata/vote"] == {Fate.REFUSED: 1}
    assert campaign.tally.fates["truncate of metadata/journal"].total() == 1
    assert campaign.tally.fates_of_two["flip_bit of metadata/snapshot"] == {Fate.REFUSED: 2}
