"""Which records the disk limit deletes."""

import pytest

from millstream_server.broker.disk_space.limit_plan import (
    Excess,
    largest_topics,
    limit_bytes,
    plan_deletions,
    size_once_sealed,
)
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.retention import LogPart

OLD, NEW, MEDIUM, SMALL = (
    LogKey(b"large", 0),
    LogKey(b"large", 1),
    LogKey(b"medium", 0),
    LogKey(b"small", 0),
)
APPEND_TIMES = {OLD: [10, 20, 40], NEW: [30, 50, 60], MEDIUM: [1, 2, 3], SMALL: [0]}


@pytest.mark.parametrize(
    ("excess", "starts"),
    [
        (0, {}),
        (1, {OLD: 1}),
        (200, {OLD: 2}),
        (300, {OLD: 2, NEW: 1}),
        (500, {OLD: 3, NEW: 1, MEDIUM: 1}),
    ],
)
def test_the_largest_topics_lose_their_oldest_records_and_no_more_than_needed(excess, starts):
    sizes = largest_topics({b"large": 600, b"medium": 300, b"small": 100}, excess)
    parts = {
        key: [LogPart(end, 100, time) for end, time in enumerate(times, start=1)]
        for key, times in APPEND_TIMES.items()
        if key.topic_id in sizes
    }
    assert plan_deletions(sizes, parts, excess) == starts


def test_the_lower_limit_applies_and_a_percentage_waits_for_the_size_of_the_disk():
    assert [limit_bytes(size, 80, 1000) for size in (None, 500, 900)] == [800, 500, 800]
    assert limit_bytes(None, 80, 0) is None


def test_sealing_gets_time_for_as_long_as_it_shrinks_the_logs():
    excess = Excess(0)
    assert not any(excess.is_lasting(9000 + second, 1000 * second) for second in range(20))
    assert not any(excess.is_lasting(9000 - second, 1000 * second) for second in range(20, 600))
    assert any(excess.is_lasting(8400, 1000 * second) for second in range(600, 640))


def test_little_is_expected_from_sealing_a_log_that_has_not_compressed_so_far():
    size = 10**8
    assert size_once_sealed(size, size, (100, 3000)) < 0.1 * size
    assert size_once_sealed(size, size, (10**7, 10**7)) > 0.7 * size
