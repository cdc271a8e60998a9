"""The archiver's decisions in the cases that running brokers rarely reach."""

from types import SimpleNamespace

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.archive.broker.rules.conflicts import LogHistory, foreign_heads, resolve
from millstream_server.archive.broker.rules.expiry import SegmentExpiry
from millstream_server.archive.broker.rules.uploads import ArrivalTimes, upload_start
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.epochs import EpochHistory, EpochStart


def entries(*times_ms: int) -> list[SimpleNamespace]:
    """Return segments of ten offsets in leader epoch 1."""
    return [
        SimpleNamespace(
            base_offset=10 * number,
            end_offset=10 * number + 10,
            size_bytes=100,
            append_timestamp_ms=time_ms,
            max_timestamp_ms=0,
            epochs=[EpochStart(1, 10 * number)],
        )
        for number, time_ms in enumerate(times_ms)
    ]


@pytest.mark.parametrize(
    ("local", "start_offset"),
    [
        (range(30, 40), 30),
        (range(25, 40), 30),
        (range(15, 40), 20),
        (range(20), 0),
        (range(5, 30), 10),
        (range(10, 20), None),
        (range(25), None),
    ],
)
def test_an_upload_adds_records_or_replaces_several_whole_entries(local, start_offset):
    archived = [range(base, base + 10) for base in (0, 10, 20)]
    overlapping = [entry for entry in archived if set(entry) & set(local)]
    assert upload_start(local, overlapping, 30) == start_offset


def test_a_head_is_foreign_if_it_rivals_or_follows_the_committed_one():
    heads = [f"00000000000{stem}.head.json" for stem in ("1-0-a", "2-0-a", "2-0-b", "3-0-a")]
    assert foreign_heads([*heads, "my.head.json"], heads[1]) == heads[2:]
    assert foreign_heads([*heads, "my.head.json"], "") == heads


@pytest.mark.parametrize(
    ("local_start", "diverges_at", "resolution"),
    [
        (0, 15, (0, 1, range(0))),
        (12, 15, (0, 1, range(10, 12))),
        (0, 0, (0, 0, range(0))),
        (18, 15, (18, 0, range(0))),
        (35, 40, (35, 0, range(0))),
    ],
)
def test_resuming_leaves_no_gap_between_the_tiers(local_start, diverges_at, resolution):
    log = LogHistory(0, local_start, 50, EpochHistory([(1, 0), (2, diverges_at)]))
    assert resolve(log, entries(0, 0, 0)) == resolution


@pytest.mark.parametrize(
    ("times_ms", "start_offset"),
    [((100, 950, 100), 10), ((10**12, 100, 950), 20), ((100, 10**12, 950), 10)],
)
def test_a_segment_from_the_future_expires_with_a_later_one(times_ms, start_offset):
    expiry = SegmentExpiry(LogConfig(retention_ms=100), total_bytes=300, now=Timeline(1000))
    assert not all(map(expiry.add, entries(*times_ms)))
    assert expiry.start_offset == start_offset


def test_the_age_of_a_long_backlog_falls_as_it_is_uploaded():
    arrivals = ArrivalTimes()
    for now_ms in range(2000):
        arrivals.observe(0, now_ms + 1, now_ms)
    for archived_end in range(0, 2000, 70):
        arrivals.observe(archived_end, 2000, 2000)
        assert 0 <= arrivals.age_ms(2000) - (2000 - archived_end) < 100
    arrivals.observe(2000, 2000, 2000)
    assert arrivals.age_ms(2000) == 0
