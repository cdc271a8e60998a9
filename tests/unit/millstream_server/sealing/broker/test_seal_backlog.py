"""When sealing counts as behind, as lagging and as stuck."""

import pytest

from millstream_server.sealing.broker.backlog import LogBacklog, SealBacklog
from millstream_server.sealing.broker.rules import WorkerLimit
from millstream_server.storage.model.log_key import LogKey

MIB, MINUTE_MS = 1024 * 1024, 60_000


@pytest.fixture
def backlog() -> SealBacklog:
    return SealBacklog(8 * MIB, 5 * MINUTE_MS)


def due(size_mib: int, age_minutes: int = 0) -> LogBacklog:
    return LogBacklog(size_mib * MIB, age_minutes * MINUTE_MS, is_due=True, awaits_leader=False)


def update(backlog: SealBacklog, minute: float, *logs: LogBacklog, failure: str = "") -> None:
    by_key = {LogKey(b"logs", number): log for number, log in enumerate(logs)}
    backlog.update(by_key, failure, WorkerLimit(2, "add memory"), int(minute * MINUTE_MS))


@pytest.mark.parametrize(
    ("age_minutes", "growth", "is_stuck"), [(4, 1, False), (9000, -1, False), (30, 0, True)]
)
def test_only_an_overdue_backlog_that_does_not_shrink_is_stuck(
    backlog, age_minutes, growth, is_stuck
):
    for minute in range(40):
        update(backlog, minute, due(100 + growth * minute, age_minutes))
    assert bool(backlog.stuck_reason) == is_stuck
    update(backlog, 40)
    assert not backlog.stuck_reason


def test_sealing_is_behind_from_four_segments_until_the_backlog_is_gone(backlog):
    states = []
    for size_mib in (31, 32, 8, 7, 31):
        update(backlog, 0, due(size_mib))
        states.append(backlog.is_behind)
    assert states == [False, True, True, False, False]


def test_the_filling_segments_of_many_partitions_are_not_behind(backlog):
    for minute in range(8):
        update(backlog, minute, *[due(minute)._replace(is_due=False)] * 100)
    assert (backlog.size_bytes, backlog.is_behind, backlog.lag) == (700 * MIB, False, None)


def test_a_wait_for_the_leader_shows_only_in_the_metrics(backlog):
    for minute in range(60):
        update(backlog, minute, due(100 * minute, minute)._replace(awaits_leader=True))
    assert (backlog.size_bytes, backlog.age_ms) == (5900 * MIB, 59 * MINUTE_MS)
    assert (backlog.is_behind, backlog.lag, backlog.stuck_reason) == (False, None, "")


@pytest.mark.parametrize(
    ("sizes_mib", "lags"),
    [
        pytest.param(range(100, 700, 100), True, id="growing"),
        pytest.param(range(100, 600, 100), False, id="a burst"),
        pytest.param([100, 110] * 10, False, id="steady"),
        pytest.param(range(9000, 8000, -100), False, id="shrinking"),
        pytest.param([100, 200, 0, 300, 400, 500], False, id="two bursts"),
        pytest.param([*range(100, 700, 100), 0], False, id="caught up"),
    ],
)
def test_only_a_backlog_that_grows_for_five_minutes_is_a_lag(backlog, sizes_mib, lags):
    for minute, size_mib in enumerate(sizes_mib):
        update(backlog, minute, due(size_mib))
    assert (backlog.lag is not None) == lags


def test_a_lag_outlasts_a_roll_and_gives_way_to_a_failure(backlog):
    update(backlog, 0, due(100))
    update(backlog, 5, due(200))
    update(backlog, 5.02, due(200)._replace(is_due=False))
    assert backlog.lag
    update(backlog, 6, due(300), failure="a job keeps failing")
    assert (backlog.lag, backlog.stuck_reason) == (None, "a job keeps failing")


@pytest.mark.parametrize(("second_mib", "busy"), [(300, (b"logs", 1)), (200, (b"", 0))])
def test_a_lag_names_the_partition_with_most_of_the_backlog(backlog, second_mib, busy):
    update(backlog, 0, due(100))
    update(backlog, 5, due(100), due(second_mib))
    lag = backlog.lag
    assert (lag.busy_topic_id, lag.busy_partition) == busy
    assert (lag.backlog_bytes, lag.workers) == ((100 + second_mib) * MIB, 2)
