"""The campaign with Kafka clients detects the violations that it checks for."""

from itertools import islice

import pytest

from tests.kafka.traffic import Traffic


@pytest.mark.parametrize(
    ("acknowledged", "read", "found"),
    [
        ([(0, 1), (1, 2)], [(0, 1), (1, 2)], set()),
        ([(0, 1)], [(0, 1)], {"failed"}),
        ([(0, 1), (1, 2)], [(0, 1)], {"lost"}),
        ([(0, 1), (0, 2)], [(0, 2)], {"lost"}),
        ([(0, 1), (2, 2)], [(0, 1), (1, 2), (2, 2)], {"duplicated"}),
        ([(1, 1), (0, 2)], [(0, 2), (1, 1)], {"out_of_order"}),
        ([(0, 1), (1, 2)], [(0, 1), (1, 2), (0, 1)], {"redelivered"}),
    ],
)
def test_each_fault_is_counted_as_what_it_is(acknowledged, read, found):
    traffic = Traffic("", "topic")
    list(islice(traffic.to_send(), 2))
    for offset, number in acknowledged:
        traffic.note_ack(0, offset, b"%d" % number)
    for offset, number in read:
        traffic.note_read(0, offset, b"%d" % number)
    assert {name for name, count in traffic.counts().items() if count} == {"acknowledged", *found}
