"""The newest records of several partitions, in an order that keeps the order of each. Pure."""

import heapq
from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar

T = TypeVar("T")


def newest(partitions: Iterable[Sequence[T]], count: int, time_of: Callable[[T], int]) -> list[T]:
    """The last ``count`` records of partitions that are given from their ends, oldest first.

    They are taken from the ends one after the other, so that what is left out of a partition is
    always older there, even if its timestamps say otherwise.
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
