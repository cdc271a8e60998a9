"""The delays between the retries of a server's work."""

from random import Random

from millstream.shared.backoff import Backoff


def test_delays_double_up_to_the_limit_and_begin_again_after_a_success():
    backoff = Backoff(100, 500)
    assert [backoff.next_ms() for _ in range(3)] == [100, 200, 400]
    assert backoff.is_at_limit
    assert {backoff.next_ms() for _ in range(1_000)} == {500}
    backoff.reset()
    assert not backoff.is_at_limit
    assert backoff.next_s() == 0.1


def test_jitter_shortens_a_delay_by_at_most_a_half():
    backoff = Backoff(100, 100, Random(1))
    delays = {backoff.next_ms() for _ in range(100)}
    assert len(delays) == 100
    assert all(50 <= delay <= 100 for delay in delays)


def test_a_recorded_failure_schedules_its_retry_and_keeps_its_reason():
    backoff = Backoff(10)
    for _ in range(20):
        backoff.fail("the disk is full", 5_000)
    assert (backoff.reason, backoff.retry_at_ms) == ("the disk is full", 5_640)
    backoff.reset()
    assert (backoff.reason, backoff.retry_at_ms) == ("", 0)


def test_the_jitter_can_spread_a_delay_in_both_directions():
    backoff = Backoff(100, 100, Random(1), jitter=(0.8, 1.2))
    delays = {backoff.next_whole_ms() for _ in range(100)}
    assert 80 <= min(delays) < 100 < max(delays) <= 120
