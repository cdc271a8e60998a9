"""The derived field ``@duration_ms``."""

from collections import Counter

import pytest

from millstream_server.logs.derived_fields.fields import DURATION, field_for
from millstream_server.logs.fields.parsed_line import ParsedLine
from tests.fakes.memory_search import MemoryCluster

ACCESS = '::1 - - [31/Jan/2026:12:00:00 +0000] "GET / HTTP/1.1" 200 9 "-" "curl"'
DURATIONS = {
    '{"request_time": "1.001"}': "1001",
    '{"duration_ms": 12.50, "rt": 1}': "12.5",
    '{"http": {"elapsedSeconds": 2e-3}}': "2",
    '{"attributes": {"responseTime": 7}}': "7",
    '{"db_latency": "1ms", "latency": "250µs"}': "0.25",
    '{"took_us": 3000, "msg": "expected took_us=1"}': "3",
    '{"latency": "9s", "msg": "expected duration_ms=2"}': "9000",
    'latency=9s msg="expected duration_ms=2"': "9000",
    "done duration=1h1m30.5s": "3690500",
    'done {"elapsed_ms": 0}': "0",
    f"{ACCESS} 0.250": "250",
    "GET /cart took 5 ms": "5",
    '{"path": "/cart", "msg": "served (6ms)"}': "6",
    "GET /cart took 250µs": "0.25",
    "GET /cart took 250.5 μs": "0.2505",
    "GET /cart took 900ns": "0.0009",
    "GET /cart took 1m1.5s": "61500",
    '{"response_code": 0, "response_flags": "DC", "duration": 12}': "12",
    '{"response_code": "200", "upstream_host": "web:80", "duration": "12"}': "12",
    '{"request": {"uri": "/"}, "status": 200, "duration": 9.2e-05, "resp_headers": {}}': "0.092",
    '{"request": {"uri": "/"}, "status": 200, "duration": "3ms", "resp_headers": {}}': "3",
    '{"DownstreamStatus": 200, "Duration": 1500000, "OriginDuration": 1}': "1.5",
    '{"response_code": 200, "duration": 12}': None,
    '{"request": {"uri": "/"}, "status": 200, "duration": 12}': None,
    "GET /cart failed, retrying in 5s for 2 users": None,
    '{"duration": 5, "msg": "duration=5ms"}': None,
    '{"upstream_response_time": "0.100s"}': None,
    '{"request_time": "2026-01-31T12:00:00Z"}': None,
    "GET /cart?duration_ms=9&timeout=5ms": None,
    "retrying in 500 ms": None,
}


@pytest.mark.parametrize(("text", "expected"), DURATIONS.items())
async def test_a_line_has_the_same_duration_alone_and_among_many(text, expected):
    line = ParsedLine("t", None, text.encode(), ())
    assert field_for(DURATION, ()).read(line).main_text == expected
    response = await MemoryCluster(logs=[[text] * 60]).search("", count={"fields": [DURATION]})
    assert [(count.values[0], count.count) for count in response.counts] == [(expected or "", 60)]


async def test_lines_of_different_servers_keep_their_own_units():
    cluster = MemoryCluster(logs=[list(DURATIONS) * 3])
    response = await cluster.search("@duration_ms=*", count={"fields": [DURATION]})
    expected = Counter(filter(None, list(DURATIONS.values()) * 3))
    assert {count.values[0]: count.count for count in response.counts} == expected


async def test_an_extraction_can_supply_the_duration():
    cluster = MemoryCluster(logs=[["waited 2 seconds", "latency=1ms", "latency=5ms"] * 30])
    query = 'extract=<"waited <elapsed_s> seconds"> @duration_ms>1'
    [count] = (await cluster.search(query, count={"statistics": ["sum(@duration_ms)"]})).counts
    assert count.statistics[0].value == 30 * 2005
