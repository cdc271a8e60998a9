"""The pieces of a long log line share a batch, whatever the size of batches."""

import pytest

from millstream import Producer
from millstream._producer import intake
from tests.fakes.broker import FakeCluster

# The number of pieces of each line.
COUNTS = [1, 3, 1, 1, 9, 2, 2, 2, 1, 5, 4]


def batches_by_line(batch_size):
    numbers = [number for number, count in enumerate(COUNTS) for _ in range(count)]
    headers = [[("split_line", b"%016x" % n)] if COUNTS[n] > 1 else [] for n in numbers]
    values = [b"%100d" % index for index in range(len(numbers))]
    with FakeCluster() as cluster:
        cluster.create_topic("t")
        with Producer(bootstrap_servers=cluster.bootstrap, batch_size=batch_size) as producer:
            receipts = producer.send_many("t", values, partition=0, headers=headers)
        assert cluster.values("t") == values
    batches = [set() for _ in COUNTS]
    for batch, _, positions in receipts.runs:
        for position in positions:
            batches[numbers[position]].add(batch)
    return batches


@pytest.mark.parametrize("batch_size", [1, 500, 900, 2000])
def test_no_batch_ends_between_the_pieces_of_a_line(batch_size):
    batches = batches_by_line(batch_size)
    assert [len(own) for own in batches] == [1] * len(COUNTS)
    assert len(set().union(*batches)) > 1


def test_pieces_that_no_batch_could_hold_are_sent_in_several(monkeypatch):
    monkeypatch.setattr(intake, "PIECES_BYTES_MAX", 1200)
    assert [len(own) > 1 for own in batches_by_line(500)] == [count == 9 for count in COUNTS]
