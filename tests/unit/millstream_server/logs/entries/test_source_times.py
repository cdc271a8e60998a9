"""The times that depend on their source: ambiguous ones, and those outside a known format."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from millstream.v1 import parser_service_pb2 as pb
from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.entries.source_parsers import ParserSource
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from tests.fakes.parsed_lines import rule

LOGBACK, PYTHON = pb.PARSER_SYNTAX_LOGBACK, pb.PARSER_SYNTAX_PYTHON
PARSED_ZONES = [
    (
        {"syntax": LOGBACK, "format": "%d{yyyy-MM-dd HH:mm:ss z} %p %m%n"},
        "2026-03-0{day} 10:00:00 {name} ERROR no stock",
    ),
    (
        {"syntax": LOGBACK, "format": "%p %d{[z] HH'h'mm d.M.yy} %m%n"},
        "ERROR [{name}] 10h00 {day}.3.26 no stock",
    ),
    (
        {"syntax": PYTHON, "format": "%(asctime)s %(message)s", "time_layout": "%c %Z"},
        "Thu Mar  {day} 10:00:00 2026 {name} no stock",
    ),
    (
        {"format": "<level>|<time>|<message>", "time_layout": "%F %T%Z"},
        "E|2026-03-0{day} 10:00:00{name}|a",
    ),
]


def ms(utc):
    return round(datetime.fromisoformat(f"{utc}Z").timestamp() * 1000)


def times(lines, modified, zone="UTC", rules=()):
    """Return the distinct timestamps, which must be the same line by line and in bulk."""
    results, parsers = [], ParserSet(rules)
    for copies in (1, 20):
        reader = EntryReader(ZoneInfo(zone), parsers=ParserSource(lambda: parsers, ()))
        data = "".join(f"{line}\n" * copies for line in lines).encode()
        entries = reader.feed(data, ms(modified)) + reader.finish(ms(modified))
        results.append(list(dict.fromkeys(entry.timestamp_ms for entry in entries)))
    assert results[0] == results[1]
    return results[0]


@pytest.mark.parametrize(
    ("dates", "modified", "first"),
    [
        (["03/05/26"], "2026-03-06", "2026-03-05"),
        (["03/05/26"], "2026-05-03", "2026-05-03"),
        (["03/05/26"], "2003-05-27", "2003-05-26"),
        (["03-05-2026"], "2026-04-20", "2026-03-05"),
        (["03-05-2026"], "2026-05-04", "2026-05-03"),
        (["03-05-2026", "03-25-2026"], "2030-01-01", "2026-03-05"),
        (["01/01/2026", "02/01/2026", "03/01/2026"], "2026-03-01", "2026-01-01"),
        # These files were copied long after they were written.
        (["03/05/26"], "2026-12-01", "2026-03-05"),
        (["03/05/26", "04/05/26"], "2030-01-01", "2026-05-03"),
        (["17/06/09"], "2026-03-05", "2017-06-09"),
        (["17/06/24", "17/06/25"], "2026-03-05", "2017-06-24"),
    ],
)
@pytest.mark.parametrize("line", ["[{} 10:20:30] ERROR no stock", "web7 | 12 | {} 10:20:30 | up"])
def test_an_ambiguous_date_fits_the_other_dates_and_the_files_time(line, dates, modified, first):
    found = times(list(map(line.format, dates)), f"{modified} 12:00")
    assert found[0] == ms(f"{first} 10:20:30")


def test_each_form_of_a_date_in_a_source_has_its_own_layout():
    lines = ["05/03/2026 10:20:30 a", "26/03/05 10:20:30 b", "03-05-2026 10:20:30 c"]
    assert times(lines, "2026-03-05 12:00") == [ms("2026-03-05 10:20:30")]


@pytest.mark.parametrize(
    ("name", "zone", "modified", "expected"),
    [
        ("CST", "UTC", "02:01", "02:00"),
        ("CST", "UTC", "09:00", "02:00"),
        ("CST", "UTC", "23:00", "16:00"),
        ("CST", "Asia/Shanghai", "23:00", "02:00"),
        ("+0800 CST", "UTC", "23:00", "02:00"),
        ("IST", "Europe/Berlin", "23:00", "04:30"),
        ("IST", "UTC", "08:01", "08:00"),
        ("IST", "Asia/Jerusalem", "23:00", "08:00"),
        ("PST", "Asia/Manila", "23:00", "02:00"),
        ("PST", "Asia/Shanghai", "23:00", "18:00"),
        ("PKT", "UTC", "05:01", "05:00"),
        ("ADT", "Europe/Berlin", "09:01", "09:00"),  # A message of HL7, and not a zone
        ("NPT", "Asia/Kathmandu", "23:00", "04:15"),
    ],
)
def test_an_abbreviation_fits_the_readers_zone_or_the_files_time(name, zone, modified, expected):
    lines = [f"2026-03-0{day} 10:00:00 {name} [7] LOG:  ready" for day in (1, 5)]
    found = times(lines, f"2026-03-05 {modified}", zone)
    assert found == [ms(f"2026-03-0{day} {expected}") for day in (1, 5)]
    for notation, line in PARSED_ZONES if name.isalpha() else ():
        lines = [line.format(day=day, name=name) for day in (1, 5)]
        assert times(lines, f"2026-03-05 {modified}", zone, [rule(**notation)]) == found, line


@pytest.mark.parametrize("layout", ["", "%F %T %Z"])
@pytest.mark.parametrize(
    ("own_zone", "zone", "expected"),
    [("Asia/Shanghai", "America/Chicago", "02:00"), ("UTC", "Asia/Shanghai", "02:00")],
)
def test_a_parsers_zone_decides_only_about_its_own_abbreviation(layout, own_zone, zone, expected):
    parser = rule(format="<time>|<message>", time_layout=layout, time_zone=own_zone)
    found = times(["2026-03-05 10:00:00 CST|up"], "2026-03-05 23:00", zone, [parser])
    assert found == [ms(f"2026-03-05 {expected}")]


def test_a_named_zone_passes_twice_through_the_end_of_daylight_saving_time():
    lines = [f"[25-Oct-2026 02:{minute}:00 Europe/Berlin] up" for minute in (55, 10)]
    found = times(lines, "2026-11-01 00:00", "Europe/Berlin")
    assert found == [ms("2026-10-25 00:55"), ms("2026-10-25 01:10")]


@pytest.mark.parametrize(
    "line",
    [
        "type=LOGIN msg=audit(1772706030.012:40): pid=7",
        "1772706030.012      4 10.0.0.7 TCP_MISS/200",
        "[1772706030.012] cart[7]: up",
        "@4000000069a958f800b71b00 up",
        "https 2026-03-05T10:20:30.012Z app/shop/1 10.0.0.7:5031",
        "lp_1 kim 11 [05/Mar/2026:10:20:30.012 +0000] total",
        "(2026-03-05 10:20:30.012): [cart] up",
        "(W) 2026-03-05T10:20:30.012 - up",
        '::1 -  -  [05/mars/2026:10:20:30.012 +0000] "GET / HTTP/1.1" 200 9',
        "date=2026-03-05 time=11:20:30 eventtime=1772706030012000000 type=event",
        '{"msg":"up","t":"2026-03-05T10:20:30.012Z"}',
        "<W>2026-03-05 10:20:30.012 up",
        "shopCart:2026-03-05 10:20:30.012: up",
        "[PST Mar  5 02:20:30.012] up",
        "=== Start of the nightly dump at 2026-03-05 10:20:30.012 ===",
        '{"instant":{"epochSecond":1772706030,"nanoOfSecond":12000000}}',
        '{"eventTime":"2026-03-05T10:20:30.012Z"}',
    ],
)
def test_a_column_with_a_time_dates_a_source_without_a_format(line):
    assert times([line], "2026-04-01 00:00") == [ms("2026-03-05 10:20:30.012")]


@pytest.mark.parametrize(
    "line",
    [
        "the token expired at 2020-01-01 00:00:00 for kim",
        "skipping the range [2020-01-01 00:00:00, 2020-02-01 00:00:00]",
        "Expired 2020-01-01 00:00:00 for kim",
        "ERROR token expired [2020-01-01 00:00:00] for kim",
        "7,kim,2020-01-01 00:00:00,tea",
        "1234567890 was paid",
        '{"expiry_time":"2020-01-01T00:00:00Z"}',
    ],
)
def test_a_time_in_a_sentence_or_in_data_does_not_date_a_source(line):
    assert times([line], "2026-04-01 00:00") == [ms("2026-04-01 00:00")]


def test_one_line_with_a_format_does_not_end_the_unformatted_times_of_a_source():
    words = ["up", "idle", "ERROR no stock", "down"]
    lines = [f"web7 | 7 [2026-03-05 10:20:0{second}] {word}" for second, word in enumerate(words)]
    expected = [ms(f"2026-03-05 10:20:0{second}") for second in range(4)]
    assert times(lines, "2026-04-01 00:00") == expected


@pytest.mark.parametrize("line", ['{{"level":"error","message":"{}"}}', 'level=error msg="{}"'])
@pytest.mark.parametrize(
    "message",
    [
        "backup of 2025-06-24 14:36:25 is corrupt",
        "backup of 2025-06-24 14:36:25 failed with ERROR 5",
        "2025-06-24 14:36:25 backup is corrupt",
        "2025-06-24 14:36:25 ERROR is the last line of the backup",
        "2025-06-24T14:36:25.123456789Z is too late",
        "Jun 24 14:36:25 backup failed: corrupt",
        "no backup for time=2025-06-24T14:36:25Z",
    ],
)
def test_a_date_that_a_message_mentions_is_not_the_time_of_its_line(line, message):
    now = "2026-01-31 12:00:00"
    assert times([line.format(message)], now) == [ms(now)]


@pytest.mark.parametrize(
    ("line", "utc"),
    [
        ('{"message":"2025-06-24 14:36:25 is too late"}', "2026-01-31 12:00:00"),
        ('{"message":"2025-06-24 14:36:25 ERROR no stock"}', "2025-06-24 14:36:25"),
        ('{"message":"Jun 24 14:36:25 web cart[7]: no stock"}', "2025-06-24 14:36:25"),
        ('{"log":"2025-06-24 14:36:25 no stock","stream":"stderr"}', "2025-06-24 14:36:25"),
        ('{"level":"info","message":"ts=2025-06-24T14:36:25Z msg=paid"}', "2025-06-24 14:36:25"),
        ("logger=cart t=2025-06-24T14:36:25Z level=info msg=paid", "2025-06-24 14:36:25"),
    ],
)
def test_a_message_has_a_time_only_if_it_is_a_forwarded_line(line, utc):
    assert times([line], "2026-01-31 12:00:00") == [ms(utc)]
