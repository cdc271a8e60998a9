"""The time of a line, in the notations that logs use."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from millstream_server.logs.line.line_time import line_time_ns

BERLIN = ZoneInfo("Europe/Berlin")


def nanoseconds(utc):
    seconds, _, fraction = utc.partition(".")
    return int(f"{datetime.fromisoformat(seconds + 'Z').timestamp():.0f}{fraction:0<9}")


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("2026-01-31T12:00:00.123456789-05:30 a", "2026-01-31 17:30:00.123456789"),
        ("2026-01-31 12:00:00,5 2931 a", "2026-01-31 11:00:00.5"),
        ("2026-07-31 12:00:00 a", "2026-07-31 10:00:00"),
        ("2026-01-31 12:00:00 EST a", "2026-01-31 17:00:00"),
        ("Dec 31 23:00:00 web a", "2025-12-31 22:00:00"),
        ("Jan  2 12:00:00 2001 a", "2026-01-02 11:00:00"),
        ("Feb 29 12:00:00 web a", "2024-02-29 11:00:00"),
        ("[Sun Dec 04 04:47:44 2005] a", "2005-12-04 03:47:44"),
        ("Jan 31, 2026 1:00:00 PM a", "2026-01-31 12:00:00"),
        ("01/02/2026 12:00:00 a", "2026-01-02 11:00:00"),
        ("31/01/2026 12:00:00 a", "2026-01-31 11:00:00"),
        ("01.02.2026 12:00:00 a", "2026-02-01 11:00:00"),
        ("26/01/31 12:00:00 a", "2026-01-31 11:00:00"),
        ("20260131-12:0:0:45 a", "2026-01-31 11:00:00.045"),
        ("260131 120000 a", "2026-01-31 11:00:00"),
        ("\x1b[2m2026-01-31T12:00:00Z\x1b[0m a", "2026-01-31 12:00:00"),
        ("level=info ts=2026-01-31T12:00:00Z a", "2026-01-31 12:00:00"),
        ('web-1 | {"ts":1769860800.123456}', "2026-01-31 12:00:00.123456"),
        ('{"ts":1.7698608005e+09}', "2026-01-31 12:00:00.5"),
        ('{"__REALTIME_TIMESTAMP":"1769860800000001"}', "2026-01-31 12:00:00.000001"),
        ('{"time":12.5,"order":{"time":"2020-01-01T00:00:00Z"}}', None),
        ("the token expired at 2020-01-01 00:00:00", None),
        ("2026-02-30 12:00:00 a", None),
    ],
)
def test_a_line_has_the_time_at_which_it_was_written(text, utc):
    found = line_time_ns(text, BERLIN, nanoseconds("2026-01-01 12:00:00"))
    assert found == (utc and nanoseconds(utc))
