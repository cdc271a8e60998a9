"""When a voter lengthens and shortens its timeouts."""

from millstream_raft.protocol.election_backoff import ElectionBackoff
from millstream_raft.raft_config import RaftConfig

PEER = 2


def after_terms(count: int, voter_count: int = 3, **config: int) -> ElectionBackoff:
    """Return the backoff after terms in which one other voter sent a message."""
    backoff = ElectionBackoff(RaftConfig(**config))
    for _ in range(count):
        backoff.note_message(PEER, voter_count, 0)
        backoff.note_new_term(0)
    return backoff


def replicate(backoff: ElectionBackoff, duration_ms: int, interval_ms: int) -> None:
    for now_ms in range(0, duration_ms, interval_ms):
        backoff.note_replication(PEER, now_ms)


def test_the_timeouts_double_from_the_third_term_up_to_the_limit():
    factors = [after_terms(count).factor for count in range(1, 9)]
    assert factors == [1, 1, 2, 4, 8, 16, 5_000 / 300, 5_000 / 300]


def test_a_configured_timeout_above_the_limit_does_not_change():
    assert after_terms(5, election_timeout_min_ms=6_000).factor == 1


def test_terms_without_a_majority_do_not_count():
    assert after_terms(10, voter_count=5).factor == 1


def test_a_short_leadership_does_not_shorten_the_timeouts():
    backoff = after_terms(4)
    replicate(backoff, 4_900, interval_ms=80)
    assert backoff.factor == 4


def test_punctual_heartbeats_restore_the_timeouts_and_allow_another_ordinary_failover():
    backoff = after_terms(4)
    replicate(backoff, 5_100, interval_ms=80)
    backoff.note_new_term(5_100)
    assert backoff.factor == 1


def test_late_heartbeats_keep_the_timeouts_as_long_as_they_need():
    backoff = after_terms(6)
    replicate(backoff, 60_000, interval_ms=500)
    assert backoff.factor == 5


def test_a_long_time_without_a_quorum_restores_the_timeouts():
    backoff = after_terms(4)
    backoff.note_new_term(10_000)
    assert backoff.factor == 4
    backoff.note_new_term(31_000)
    assert backoff.factor == 1
