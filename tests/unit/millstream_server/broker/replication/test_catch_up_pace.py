"""When a replica outside the ISR waits for its sealing."""

from millstream_server.broker.replication.catch_up_pace import CatchUpPace


def waits(lags, *, is_needed=False, is_disk_short=False):
    pace = CatchUpPace()
    return [
        pace.should_wait(lag, number * 300_000, is_needed=is_needed, is_disk_short=is_disk_short)
        for number, lag in enumerate(lags)
    ]


def test_a_replica_waits_only_until_its_lag_stops_falling():
    assert waits([9, 8, 7, 7, 3]) == [True, True, True, False, False]


def test_a_replica_that_producers_need_does_not_wait():
    assert not any(waits([9, 8], is_needed=True))


def test_a_replica_never_takes_the_last_space():
    assert all(waits([9, 9, 9], is_needed=True, is_disk_short=True))
