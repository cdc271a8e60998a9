"""The owners of tasks get equal shares of time."""

from collections import Counter

import pytest

from millstream_server.runtime.system.fair_queue import FairQueue


def run(queue, durations_s, count):
    """Run tasks whose owners always have another one, and count them by their owner."""
    for owner in durations_s:
        queue.put(owner, owner)
    tasks = Counter()
    for _ in range(count):
        owner = queue.pop()
        tasks[owner] += 1
        queue.charge(owner, durations_s[owner])
        queue.put(owner, owner)
    return tasks


def test_the_tasks_of_one_owner_keep_their_order():
    queue = FairQueue()
    for task in range(3):
        queue.put("owner", task)
    assert [queue.pop() for _ in range(3)] == [0, 1, 2]


def test_all_tasks_of_a_short_search_overtake_a_long_one():
    queue = FairQueue()
    run(queue, {"long": 0.1}, 10)
    assert run(queue, {"long": 0.1, "short": 0.002}, 100) == {"short": 100}


def test_long_searches_get_equal_time_whatever_their_age_and_the_size_of_their_tasks():
    queue = FairQueue()
    run(queue, {"old": 0.1}, 1000)
    tasks = run(queue, {"old": 0.1, "new": 0.01}, 5000)
    assert tasks["old"] * 0.1 == pytest.approx(tasks["new"] * 0.01, rel=0.15)


def test_a_stream_of_new_owners_does_not_starve_an_old_one():
    queue = FairQueue()
    run(queue, {"old": 0.1}, 100)
    served = []
    for owner in range(200):
        queue.put(owner, owner)
        served.append(queue.pop())
        queue.charge(served[-1], 0.1)
    assert "old" in served
