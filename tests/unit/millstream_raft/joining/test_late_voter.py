"""Which voters may join late with an empty folder."""

import pytest
from msgspec.structs import replace

from millstream_raft.joining.disk_recovery import NotRecoverable, RecoveryPoint, VoterReport
from millstream_raft.joining.late_voter import KnownVoter, admission

#: Of five voters, 1, 2 and 3 run; 4 and 5 have never run.
FIRST = VoterReport(
    "c",
    leader_id=1,
    term=5,
    commit_index=20,
    last_index=21,
    connected=frozenset((1, 2, 3)),
    unseen=frozenset((4, 5)),
)
REPORTS = {1: FIRST, 2: replace(FIRST, last_index=20), 3: replace(FIRST, last_index=19)}
BLANK = VoterReport("c", None, 0, 1, 1, frozenset(), frozenset((1, 2, 3, 4)), is_blank=True)


def admit(reports: dict[int, VoterReport]) -> RecoveryPoint:
    return admission("c", 4, frozenset((1, 2, 3, 5)), reports)


def test_a_voter_that_never_sent_a_message_joins_even_if_another_is_missing():
    assert admit(REPORTS) == RecoveryPoint(leader_id=1, term=5, index=21)


def test_a_running_voter_joins_while_another_blank_voter_waits_too():
    connected = replace(FIRST, connected=frozenset((1, 2, 3, 4, 5)))
    assert admit({**REPORTS, 1: connected, 5: BLANK}) == RecoveryPoint(1, term=5, index=21)


def test_a_voter_that_sent_one_of_them_a_message_has_lost_its_disk():
    with pytest.raises(KnownVoter, match=r"node 3 already has a log .*--replace-lost-disk"):
        admit({**REPORTS, 3: replace(FIRST, unseen=frozenset((5,)))})


def test_voters_of_older_versions_count_as_having_messages_from_all():
    with pytest.raises(KnownVoter, match="--replace-lost-disk"):
        admit({3: replace(FIRST, unseen=frozenset())})


@pytest.mark.parametrize(
    ("reports", "reason"),
    [
        ({}, "node 1, 2, 3, 5 does not respond"),
        ({1: FIRST, 2: FIRST}, "node 3 does not respond"),
        ({3: replace(FIRST, unseen=frozenset((2, 4, 5)))}, "node 1 does not respond"),
        ({**REPORTS, 2: replace(FIRST, cluster_id="d")}, "node 2 belongs to cluster d, not to c"),
        ({**REPORTS, 2: BLANK}, "node 2 does not respond"),
        ({**REPORTS, 2: replace(FIRST, term=6)}, "do not follow the same leader"),
        ({**REPORTS, 2: replace(FIRST, leader_id=None)}, "do not follow the same leader"),
        (dict.fromkeys((1, 2, 3), replace(FIRST, leader_id=None)), "do not follow the same leader"),
    ],
)
def test_the_voter_waits_while_the_others_cannot_decide(reports, reason):
    with pytest.raises(NotRecoverable, match=reason):
        admit(reports)
