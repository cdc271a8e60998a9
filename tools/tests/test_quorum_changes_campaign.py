"""A short run of ``make campaign NAME=quorum-changes``."""

from pathlib import Path

import pytest

from tools.campaigns.raft.changes import Campaign, Step

pytestmark = pytest.mark.campaign

# On a busy machine, the proxies can delay a message by more than the default timeouts.
_PATIENT = {"raft.election.timeout.ms": 1_500, "broker.session.timeout.ms": 12_000}


async def test_the_only_voter_is_replaced_under_load_and_faults(tmp_path: Path) -> None:
    campaign = Campaign(tmp_path, seed=1, config=_PATIENT)
    await campaign.run([Step.ADD, Step.MOVE, Step.REMOVE_OLDEST])
    assert campaign.broken == []
    assert [voter.node_id for voter in campaign.members.voters] == [6]
    assert campaign.faults.strikes.overlapping > 0
    assert campaign.metadata.record.acknowledged > 100
    assert campaign.records.figures["acknowledged"] > 0
    assert campaign.records.figures["committed_offsets_checked"] > 0
