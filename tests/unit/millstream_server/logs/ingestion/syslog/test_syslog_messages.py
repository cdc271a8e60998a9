"""A record has its message's time only if that time is plausible."""

from datetime import UTC, datetime, timedelta, timezone

import pytest

from millstream_server.logs.ingestion.syslog.messages import convert

ARRIVAL_MS = int(datetime(2026, 1, 1, 0, 0, 10, tzinfo=UTC).timestamp() * 1000)
WEST = timezone(timedelta(hours=-5))


@pytest.mark.parametrize(
    ("message", "zone", "age_ms"),
    [
        ("<11>1 2026-01-01T00:00:00.900000Z web app - - - a fraction", None, 9_100),
        ("<11>1 2026-01-01T01:00:00+01:00 web app - - - its own zone", WEST, 10_000),
        ("<11>2026-01-01T00:00:00.5+00:00 web app: rsyslog's forward format", None, 9_500),
        ("<11>1 2025-12-31T00:00:10Z web app - - - from a queue", None, 86_400_000),
        ("<11>Dec 31 19:00:00 web app: last year", WEST, 10_000),
        ("<11>Dec 31 19:00:00 web app: an unknown zone", None, 0),
        ("<11>1 2000-01-01T00:00:00Z web app - - - after a reset", None, 0),
        ("<11>1 2026-01-01T02:00:00Z web app - - - in the future", None, 0),
        ("<11>1 - web app - - - no time", WEST, 0),
        ("no header", WEST, 0),
    ],
)
def test_the_time_of_arrival_replaces_a_doubtful_time(message, zone, age_ms):
    assert ARRIVAL_MS - convert(message.encode(), ARRIVAL_MS, zone).timestamp_ms == age_ms
