"""When a producer's queue of requests counts as too long."""

import pytest

from millstream_server.kafka.port.backlog import Backlog, ReconnectPauses


def behind_s(seconds):
    """``seconds``: for each one, the requests that began, their size, and the queued bytes."""
    backlog = Backlog(0.0)
    for now_s, (count, size, queued_bytes) in enumerate(seconds, 1):
        for _ in range(count):
            backlog.requests += 1
            backlog.bytes += size
        found = backlog.sample(queued_bytes, now_s)
    return found


SLOW = (50, 200, 100_000)


def test_a_deep_queue_that_moves_slowly_is_behind_for_as_long_as_it_lasts():
    assert behind_s([SLOW] * 20) == 20
    assert behind_s([SLOW, *[(0, 0, 100_000)] * 4]) == 5


def test_catching_up_once_resets_the_time():
    assert behind_s([*[SLOW] * 10, (500, 200, 0), SLOW, SLOW]) == 2


@pytest.mark.parametrize(
    "second",
    [(2, 1_000_000, 4_000_000), (5_000, 200, 100_000), (0, 0, 0)],
    ids=["five in flight", "deep but fast", "idle"],
)
def test_other_queues_are_never_behind(second):
    assert behind_s([second] * 20) == 0


def test_a_reconnect_pause_applies_to_one_host_until_it_is_over():
    pauses = ReconnectPauses(2.0)
    pauses.begin("a", 10.0)
    pauses.begin("b", 11.0)
    assert [pauses.left_s(host, 11.5) for host in "abc"] == [0.5, 1.5, 0.0]
    assert pauses.left_s("a", 12.5) == 0.0
