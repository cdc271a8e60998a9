"""Starved voters keep a leader, and a failover is as fast as with fixed timeouts."""

from itertools import permutations

import pytest

from tests.fakes.raft_starvation import StarvedQuorum

PAUSE_MS = 600
# The maximum election timeout and the round trips of an election, twice in case of a split vote.
# With lengthened timeouts, a failover takes several seconds.
FAILOVER_MS = 1_400


def starved_quorum(count: int = 3) -> StarvedQuorum:
    """A quorum with a leader, whose starvation has just ended."""
    quorum = StarvedQuorum(1, count)
    quorum.starve(30_000, PAUSE_MS)
    quorum.await_leader()
    quorum.run(200)
    return quorum


def test_starved_voters_with_fixed_timeouts_have_no_stable_leader():
    starvation = StarvedQuorum(1, election_backoff_max_ms=300).starve(60_000, PAUSE_MS)
    assert starvation.terms > 40
    assert starvation.without_stable_leader_ms > 55_000


@pytest.mark.parametrize("count", [3, 5])
def test_starved_voters_keep_a_leader(count):
    starvation = StarvedQuorum(1, count).starve(180_000, PAUSE_MS)
    assert starvation.terms < 20
    assert starvation.without_stable_leader_ms < 45_000


def test_a_killed_leader_is_replaced_quickly_after_starvation():
    quorum = starved_quorum()
    quorum.kill(quorum.leader)
    assert quorum.await_leader() < FAILOVER_MS


def test_a_silent_leader_keeps_its_followers_just_after_starvation():
    quorum = starved_quorum()
    quorum.freeze(quorum.leader)
    assert quorum.await_leader() > FAILOVER_MS


def test_the_configured_timeouts_return_when_the_leader_is_stable():
    quorum = starved_quorum()
    quorum.run(40_000)
    quorum.freeze(quorum.leader)
    assert quorum.await_leader() < FAILOVER_MS


@pytest.mark.parametrize(
    ("crash", "apart_ms"),
    [(StarvedQuorum.kill, 500), (StarvedQuorum.freeze, 6_000)],
    ids=["killed", "frozen"],
)
def test_repeated_crashes_do_not_slow_the_failover(crash, apart_ms):
    quorum = StarvedQuorum(1)
    for _ in range(6):
        quorum.run(apart_ms)
        leader = quorum.leader
        crash(quorum, leader)
        assert quorum.await_leader() < FAILOVER_MS
        quorum.restart(leader)


def test_a_second_leader_that_freezes_soon_after_the_first_is_replaced_quickly():
    quorum = StarvedQuorum(1, 5)
    quorum.run(6_000)
    for _ in range(2):
        quorum.freeze(quorum.leader)
        assert quorum.await_leader() < FAILOVER_MS
        quorum.run(2_000)


@pytest.mark.parametrize("count", [3, 5])
def test_a_leader_is_elected_quickly_after_a_long_partition(count):
    """No connection closes, and pairs of voters still reach each other if they are a minority."""
    quorum = starved_quorum(count)
    network = quorum.cluster.network
    network.cut |= set(permutations(quorum.cluster.ids, 2))
    if count == 5:
        network.cut -= {(1, 2), (2, 1), (3, 4), (4, 3)}
    quorum.run(60_000)
    assert quorum.leader is None
    network.heal()
    assert quorum.await_leader() < FAILOVER_MS


def test_a_deposed_leader_does_not_stand_again_at_once():
    quorum = StarvedQuorum(1)
    quorum.run(2_000)
    old = quorum.leader
    quorum.running.remove(old)
    quorum.cluster.network.isolate(old, quorum.running)
    quorum.run(1_500)
    term = quorum.cluster[old].term
    quorum.running.add(old)
    quorum.run(200)
    assert not quorum.cluster[old].leads
    assert quorum.cluster[old].term == term
