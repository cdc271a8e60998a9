"""When a lost disk may be replaced."""

import pytest
from msgspec.structs import replace

from millstream_raft.joining.disk_recovery import (
    LostDisk,
    NotRecoverable,
    RecoveryPoint,
    VoterReport,
)

GOOD = VoterReport("c", leader_id=1, term=5, commit_index=20, last_index=20, connected=frozenset())
REPORTS = {1: replace(GOOD, connected=frozenset((1, 2))), 2: replace(GOOD, commit_index=19)}


def lost() -> LostDisk:
    """The lost disk of voter 3, after the first of the two required rounds of reports."""
    disk = LostDisk("c", 3, frozenset((1, 2)))
    with pytest.raises(NotRecoverable, match="report a second time"):
        disk.take(REPORTS)
    return disk


def test_recovers_once_all_committed_what_the_leader_had_when_they_agreed():
    disk = lost()
    with pytest.raises(NotRecoverable, match="node 2 has committed only up to index 19"):
        disk.take(REPORTS)
    grown = {1: replace(REPORTS[1], last_index=30, commit_index=25), 2: GOOD}
    assert disk.take(grown) == RecoveryPoint(leader_id=1, term=5, index=20)


def test_entries_that_the_leader_adds_later_need_not_be_committed():
    disk = lost()
    for index in range(20, 30):
        leader = replace(REPORTS[1], last_index=index + 1, commit_index=index)
        try:
            point = disk.take({1: leader, 2: replace(GOOD, commit_index=index - 1)})
        except NotRecoverable:
            continue
        assert point.index == 21
        return
    pytest.fail("never")


@pytest.mark.parametrize(
    ("reports", "reason"),
    [
        ({1: GOOD}, "node 2 does not respond"),
        ({}, "node 1, 2 does not respond"),
        ({1: GOOD, 2: replace(GOOD, cluster_id="d")}, "node 2 belongs to cluster d, not to c"),
        ({1: GOOD, 2: replace(GOOD, connected=frozenset((1, 3)))}, "node 2 is connected to node 3"),
        ({1: GOOD, 2: replace(GOOD, term=6)}, "do not follow the same leader"),
        ({1: GOOD, 2: replace(GOOD, leader_id=2)}, "do not follow the same leader"),
        ({1: GOOD, 2: replace(GOOD, leader_id=None)}, "do not follow the same leader"),
        (dict.fromkeys((1, 2), replace(GOOD, leader_id=None)), "do not follow the same leader"),
        (dict.fromkeys((1, 2), replace(GOOD, leader_id=3)), "do not follow the same leader"),
    ],
)
def test_refuses_and_starts_again(reports, reason):
    disk = lost()
    with pytest.raises(NotRecoverable, match=reason):
        disk.take(reports)
    with pytest.raises(NotRecoverable, match="report a second time"):
        disk.take({1: GOOD, 2: GOOD})
    assert disk.take({1: GOOD, 2: GOOD}).index == 20


def test_starts_again_after_a_new_leader():
    disk = lost()
    later = dict.fromkeys((1, 2), replace(GOOD, leader_id=2, term=6))
    with pytest.raises(NotRecoverable, match="report a second time"):
        disk.take(later)
    assert disk.take(later) == RecoveryPoint(leader_id=2, term=6, index=20)


def test_a_voter_that_never_ran_need_not_be_up():
    disk = LostDisk("c", 3, frozenset((1, 2, 4)))
    reports = dict.fromkeys((1, 2), replace(GOOD, unseen=frozenset((4,))))
    with pytest.raises(NotRecoverable, match="report a second time"):
        disk.take(reports)
    assert disk.take(reports) == RecoveryPoint(1, term=5, index=20, unseen=frozenset((4,)))
    with pytest.raises(NotRecoverable, match="node 4 does not respond"):
        disk.take({**reports, 2: GOOD})
