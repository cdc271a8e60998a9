"""Times and durations as people write them."""

from datetime import UTC, datetime

import pytest

from millstream.shared.units import parse_duration_ms
from millstream.shared.units.formats import format_duration, format_timestamp
from millstream.shared.units.times import parse_age_or_timestamp_ms, parse_timestamp_ms

NOW = 1_700_000_000_000


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("90s", 90_000),
        ("1h30m", 5_400_000),
        ("250ms", 250),
        ("1.5s", 1500),
        ("2d", 172_800_000),
        ("PT1H30M", 5_400_000),
        ("P1DT1S", 86_401_000),
        ("pt0.5s", 500),
        ("P2W", 1_209_600_000),
    ],
)
def test_durations(text: str, expected: int):
    assert parse_duration_ms(text) == expected


@pytest.mark.parametrize("text", ["", "90", "1h30", "h", "P", "PT", "1 fortnight", "-5s"])
def test_what_is_not_a_duration_is_refused_with_an_example(text: str):
    with pytest.raises(ValueError, match="90s"):
        parse_duration_ms(text)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1700000000123", 1_700_000_000_123),
        ("now", NOW),
        ("-1h", NOW - 3_600_000),
        ("2023-11-14T22:13:20Z", NOW),
        ("2023-11-14T22:13:20", NOW),
        ("2023-11-14T23:13:20+01:00", NOW),
        ("2023-11-14", 1_699_920_000_000),
        ("2023-11-14T22:13", NOW - 20_000),
        ("2023-11-14 22:13:20", NOW),
        ("2023-11-14 23:13:20 +01:00", NOW),
        ("2023-11-14 23:13:20 Europe/Berlin", NOW),
        ("1700000000", NOW),
        ("0", 0),
        ("today", 1_699_920_000_000),
        ("yesterday 14:00", 1_699_970_400_000 - 86_400_000),
        ("Yesterday 15:00 Europe/Berlin", 1_699_970_400_000 - 86_400_000),
        ("14:00", 1_699_970_400_000),
        ("15:00+01:00", 1_699_970_400_000),
    ],
)
def test_moments(text: str, expected: int):
    assert parse_timestamp_ms(text, NOW) == expected


@pytest.mark.parametrize(
    "text",
    [
        "",
        "someday",
        "2023-99-01",
        "-1",
        "today noon",
        "14:00 Mars/Base",
        "yesterday 25:00",
        "2023-11-14 10:00 11:00",
        "٣",
    ],
)
def test_what_is_not_a_time_is_refused(text: str):
    with pytest.raises(ValueError, match="is not a"):
        parse_timestamp_ms(text, NOW)


def test_moments_are_written_in_utc():
    assert format_timestamp(NOW + 5) == "2023-11-14T22:13:20.005Z"
    assert format_timestamp(2**63 - 1) == str(2**63 - 1)


def test_local_times_are_those_of_this_computer():
    moment = datetime.fromtimestamp(NOW / 1000, UTC).astimezone().replace(tzinfo=None)
    assert parse_timestamp_ms(f"{moment} local", NOW) == NOW


@pytest.mark.parametrize(
    ("duration_ms", "text"),
    [(0, "0ms"), (999, "999ms"), (1_999, "1s"), (60_000, "1m"), (5_430_000, "1h30m")],
)
def test_a_duration_is_shown_in_its_two_largest_units(duration_ms: int, text: str) -> None:
    assert format_duration(duration_ms) == text


@pytest.mark.parametrize("text", ["30 days", "20y"])
def test_the_error_for_a_wrong_time_shows_how_to_write_an_age(text: str) -> None:
    with pytest.raises(ValueError, match=" 30d for 30 days ago"):
        parse_age_or_timestamp_ms(text, NOW)
    with pytest.raises(ValueError, match=" -30d for 30 days ago"):
        parse_timestamp_ms(text, NOW)
