"""Local times that daylight saving skips."""

from datetime import datetime

from millstream._client.moments import epoch_ms
from millstream.shared.units.times import parse_timestamp_ms


def test_the_first_skipped_time_is_the_moment_of_the_change():
    change_ms = parse_timestamp_ms("2026-03-29T01:00Z", 0)
    assert parse_timestamp_ms("2026-03-29T02:00", 0) == change_ms
    assert epoch_ms("since", datetime.fromisoformat("2026-03-29T02:00:00.001")) == change_ms + 1
