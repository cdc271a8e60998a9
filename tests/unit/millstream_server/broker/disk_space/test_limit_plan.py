"""Which records the disk limit deletes."""

import pytest

from millstream_server.broker.disk_space.limit_plan import (
    largest_topics,
    limit_bytes,
    plan_deletions,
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
