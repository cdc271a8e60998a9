"""The newest records of several partitions."""

from hypothesis import given
from hypothesis import strategies as st

from millstream_server.broker.fetch.newest import newest


def test_they_come_oldest_first_from_all_partitions() -> None:
    logs = [[(1, "a"), (4, "b")], [], [(2, "c"), (3, "d"), (5, "e")]]
    assert newest(logs, 3, lambda one: one[0]) == [(3, "d"), (4, "b"), (5, "e")]
    assert len(newest(logs, 9, lambda one: one[0])) == 5


@given(st.lists(st.lists(st.integers(0, 9), max_size=6), max_size=4), st.integers(0, 12))
def test_each_partition_keeps_its_order_and_gives_its_end(
    logs: list[list[int]], count: int
) -> None:
    marked = [[(time, log, at) for at, time in enumerate(times)] for log, times in enumerate(logs)]
    found = newest(marked, count, lambda one: one[0])
    assert len(found) == min(count, sum(map(len, logs)))
    for log, records in enumerate(marked):
        of_log = [one for one in found if one[1] == log]
        assert of_log == records[len(records) - len(of_log) :]
