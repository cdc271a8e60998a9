"""Merges the newest records of several partitions, keeping each partition's order. No I/O."""

import heapq
from collections.abc import Callable, Iterable, Sequence


def newest[T](
    partitions: Iterable[Sequence[T]], count: int, time_of: Callable[[T], int]
) -> list[T]:
    """Return the newest ``count`` records, oldest first, given the last records of each partition.

    Records are taken one by one from the ends of the partitions. So within a partition, omitted
    records always precede the returned ones, even if their timestamps say otherwise.
    """
    logs = [records for records in partitions if records]
    ends = [(-time_of(records[-1]), number, len(records)) for number, records in enumerate(logs)]
    heapq.heapify(ends)
    found: list[T] = []
    while ends and len(found) < count:
        _, number, end = heapq.heappop(ends)
        records = logs[number]
        found.append(records[end - 1])
        if end > 1:
            heapq.heappush(ends, (-time_of(records[end - 2]), number, end - 1))
    found.reverse()
    return found
