"""A new cluster waits for its last voter, and then starts by itself."""

from dataclasses import replace

import pytest

from millstream_raft.protocol.first_election import FirstElection
from tests.simulation.world.plan import Plan, draw_plan
from tests.simulation.world.schedule import play
from tests.simulation.world.shrink import tell


@pytest.fixture
def plan() -> Plan:
    return replace(draw_plan(1, faults=False), voters=3, lasts_s=2.0, has_late_voter=True)


def test_a_cluster_serves_after_a_late_voter_and_a_crash_before_the_first_election(plan: Plan):
    report = play(plan)
    assert report.violations == [], tell(plan, report)
    assert report.counts["crashes_before_first_election"]
    assert report.acknowledged


def test_the_simulation_notices_an_election_without_the_late_voter(plan: Plan, monkeypatch):
    monkeypatch.setattr("tests.simulation.world.voter.FirstElection", lambda _: FirstElection(()))
    assert play(plan).names == {"early-election"}
