"""Lookups by time and retention are exact to the millisecond."""

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.retention import last_append_ms
from tests.fakes.storage import Appender, make_batch


def test_the_newest_record_below_any_offset_is_found_among_adjacent_timestamps():
    appender = Appender(config=LogConfig(preallocate_bytes=0, segment_bytes=1500))
    for time_ms in range(40):
        appender.append(make_batch(timestamp_ms=time_ms))
    for offset in range(40):
        assert appender.log.find_newest(offset + 1) == (offset, offset)


def test_the_active_segment_is_rolled_and_deleted_only_after_the_full_retention_time():
    appender = Appender(config=LogConfig(preallocate_bytes=0, retention_ms=5000))
    appender.append(make_batch(timestamp_ms=1000), now_ms=1000)
    log = appender.log
    log.retain(Timeline(6000), 1)
    assert (log.start_offset, len(log.segments.all)) == (0, 1)
    log.retain(Timeline(6001), 1)
    assert log.start_offset == 1


@pytest.mark.parametrize(("record_ms", "expected_ms"), [(1500, 1500), (1501, 1000)])
def test_retention_counts_from_a_future_timestamp_up_to_the_allowed_lead(record_ms, expected_ms):
    config = LogConfig(timestamp_ahead_ms_max=500)
    assert last_append_ms(1000, record_ms, config, now_ms=1000) == expected_ms
