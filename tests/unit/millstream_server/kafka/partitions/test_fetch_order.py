"""The order in which fetches read their partitions when responses are full."""

from random import Random
from weakref import ref

import pytest

from millstream_server.kafka.partitions.fetch_order import FetchOrder


class Partition:
    pass


def fetch(order, partitions, fitting=1):
    """Return the partitions that get records, if all have a backlog."""
    wanted = {partition: partition for partition in partitions}
    arranged = list(order.arranged(wanted))
    order.note_response(arranged[:fitting], arranged[fitting:])
    return arranged[:fitting]


def test_the_order_of_the_request_applies_while_everything_fits():
    order, partitions = FetchOrder(), [Partition() for _ in range(3)]
    fetch(order, partitions)
    fetch(order, partitions, fitting=3)
    assert fetch(order, partitions[::-1], fitting=3) == partitions[::-1]


@pytest.mark.parametrize("seed", range(20))
def test_no_order_or_selection_lets_another_partition_overtake_twice(seed):
    random, order = Random(seed), FetchOrder()
    overtaken_by = {Partition(): [] for _ in range(6)}
    for _ in range(200):
        wanted = random.sample(list(overtaken_by), random.randint(1, 6))
        [served] = fetch(order, wanted)
        overtaken_by[served].clear()
        for partition in set(wanted) - {served}:
            assert served not in overtaken_by[partition]
            overtaken_by[partition].append(served)


def test_partitions_get_equal_shares_if_only_one_does_not_fit():
    order, partitions = FetchOrder(), [Partition() for _ in range(9)]
    served = [partition for _ in range(9) for partition in fetch(order, partitions, fitting=8)]
    assert served == partitions * 8


def test_a_waiting_partition_is_not_kept_alive():
    order, partitions = FetchOrder(), [Partition(), Partition()]
    fetch(order, partitions)
    deleted = ref(partitions.pop())
    assert deleted() is None
