"""Retention and compaction by time, also after a leader's clock was ahead."""

import pytest

from millstream_server.storage.model.config import LogConfig
from tests.fakes.compacting import compact, keyed_batch, rows_of
from tests.fakes.storage import Appender

NOW_MS = 1_000_000
AHEAD = pytest.mark.parametrize("ahead_ms", [600_000, 365 * 86_400_000])


def appender_with(**config):
    return Appender(config=LogConfig(preallocate_bytes=0, segment_bytes=1024, **config))


def append(appender, now_ms, value=bytes(600)):
    """With the default value, each append gets a segment of its own."""
    appender.append(keyed_batch([(b"key", value)]), now_ms=now_ms)


def start_at(appender, now_ms):
    appender.log.retain(now_ms, appender.log.end_offset)
    return appender.log.start_offset


@AHEAD
def test_a_segment_from_the_future_is_removed_with_the_next_one_even_after_a_restart(ahead_ms):
    appender = appender_with(retention_ms=2000)
    for now_ms in (NOW_MS + ahead_ms, NOW_MS, NOW_MS + 2000):
        append(appender, now_ms)
    appender.files.release_locks()
    assert start_at(Appender(appender.files, appender.config), NOW_MS + 2001) == 2


@AHEAD
def test_an_idle_log_from_the_future_is_kept_for_the_retention_time_and_then_removed(ahead_ms):
    appender = appender_with(retention_ms=2000, segment_ms=2000)
    for _ in range(3):
        append(appender, NOW_MS + ahead_ms)
    assert [start_at(appender, NOW_MS + ms) for ms in (0, 2000, 2001)] == [0, 0, 3]


@AHEAD
def test_records_after_one_from_the_future_get_their_full_retention_time(ahead_ms):
    appender = appender_with(retention_ms=2000, segment_ms=2000)
    append(appender, NOW_MS + ahead_ms, b"x")
    start_at(appender, NOW_MS)
    append(appender, NOW_MS + 1900, b"y")
    assert max(start_at(appender, NOW_MS + ms) for ms in (2000, 3900)) <= 1
    assert start_at(appender, NOW_MS + 4001) == 2


@AHEAD
def test_the_least_compaction_lag_passes_for_a_segment_from_the_future(ahead_ms):
    appender = appender_with(compacted=True, retention_ms=None, compaction_lag_ms=2000)
    for now_ms in (NOW_MS + ahead_ms, NOW_MS, NOW_MS):
        append(appender, now_ms)
    assert not compact(appender, now_ms=NOW_MS + 1999)
    assert compact(appender, now_ms=NOW_MS + 2000)
    assert [offset for offset, _, _ in rows_of(appender.log)] == [1, 2]


def test_a_tombstone_that_was_compacted_while_the_clock_was_ahead_still_expires():
    appender = appender_with(compacted=True, retention_ms=None, tombstone_retention_ms=2000)
    append(appender, NOW_MS, None)
    append(appender, NOW_MS, bytes(1000))
    assert compact(appender, now_ms=NOW_MS * 1000)
    assert compact(appender, now_ms=NOW_MS)
    assert compact(appender, now_ms=NOW_MS + 2000)
    assert [offset for offset, _, _ in rows_of(appender.log)] == [1]


def test_the_largest_compaction_lag_overrides_the_dirty_ratio():
    appender = appender_with(
        compacted=True, retention_ms=None, dirty_ratio_min=1.0, compaction_lag_ms_max=2000
    )
    for _ in range(2):
        append(appender, NOW_MS)
    assert compact(appender, now_ms=NOW_MS)
    append(appender, NOW_MS)
    appender.files.release_locks()
    appender = Appender(appender.files, appender.config)
    assert not compact(appender, now_ms=NOW_MS + 1999)
    assert compact(appender, now_ms=NOW_MS + 2000)
    assert not compact(appender, now_ms=NOW_MS + 9000)
    assert [offset for offset, _, _ in rows_of(appender.log)] == [1, 2]
