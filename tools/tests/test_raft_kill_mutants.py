"""raft-kill detects planted bugs. Each bug is planted in every voter of a real quorum."""

from pathlib import Path

import pytest

from tools.campaigns.raft.kill import ALL, BRIEF, REPLACE, UNSAFE, VOTER, Campaign
from tools.campaigns.raft.members import WrongMembers
from tools.campaigns.raft.mutant import (
    answer_reads_without_a_majority,
    change_the_voters_without_a_majority,
    drop_the_membership_from_snapshots,
    mutant_command,
    write_the_journal_late,
)

pytestmark = pytest.mark.campaign


async def test_stale_reads_of_a_resumed_leader_are_found(tmp_path: Path) -> None:
    command = mutant_command(answer_reads_without_a_majority)
    # This bug shows only if the other voters elect a leader before the paused voter resumes.
    for seed in range(1, 6):
        campaign = Campaign(tmp_path / str(seed), seed=seed, command=command)
        await campaign.run([BRIEF] * 4, [])
        if any("returned the stale value" in wrong for wrong in campaign.tally.wrong):
            return
    pytest.fail("not found")


async def test_acknowledged_writes_that_no_disk_holds_are_found(tmp_path: Path) -> None:
    command = mutant_command(write_the_journal_late)
    ended_early = []
    for seed in range(1, 11):
        campaign = Campaign(tmp_path / str(seed), seed=seed, command=command)
        try:
            # The first round gives the topics time to reach the disks.
            await campaign.run([VOTER] + [ALL] * 3, [])
        except (RuntimeError, TimeoutError) as error:
            # A voter that notices its own loss exits, and the histories are then never checked.
            ended_early.append(error)
        if campaign.tally.broken:
            return
    pytest.fail(f"not found; runs that ended early: {ended_early}")


async def test_a_snapshot_without_the_membership_is_found(tmp_path: Path) -> None:
    campaign = Campaign(tmp_path, 1, mutant_command(drop_the_membership_from_snapshots))
    # The usual error is WrongMembers, after all voters have restarted. But a voter that is killed
    # earlier loses its membership earlier, so the quorum may also be blocked, or a voter may exit.
    # Each of these fails the run.
    with pytest.raises((RuntimeError, TimeoutError)) as failure:
        await campaign.run([REPLACE], [])
    assert campaign.members.requests > 0, f"the run failed before any change: {failure.value}"


async def test_a_removal_that_loses_the_majority_is_found(tmp_path: Path) -> None:
    campaign = Campaign(tmp_path, 1, mutant_command(change_the_voters_without_a_majority))
    with pytest.raises(WrongMembers, match="loses the majority"):
        await campaign.run([UNSAFE], [])
