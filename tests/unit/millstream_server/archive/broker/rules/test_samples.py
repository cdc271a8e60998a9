"""The objects that are read to notice the effect of a lifecycle rule."""

import pytest

from millstream_server.archive.broker.rules.samples import sample_indexes

LARGE = 10**6


@pytest.mark.parametrize(
    ("sizes", "indexes"),
    [([], []), ([1], [0]), ([1, 1, 1], [0, 1]), ([LARGE, 1, LARGE, LARGE], [0, 2])],
)
def test_the_oldest_object_and_the_next_large_one_are_sampled(sizes, indexes):
    assert sample_indexes(sizes) == indexes
