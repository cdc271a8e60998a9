"""The derived field ``@duration_ms``."""

from collections import Counter

import pytest

from millstream_server.logs.derived_fields.fields import DURATION, field_for
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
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
    # The request precedes its parts.
    '{"response_time_ms": 900, "db_took_ms": 3}': "900",
    '{"total_duration_ms": 900, "sql_duration_ms": 3, "took_ms": 2}': "900",
    '{"request_time": 0.9, "stripe_took_ms": 3}': "900",
    '{"http.server.request.duration": 0.9, "db.duration_ms": 3}': "900",
    '{"checkoutHandlerDurationMs": 900, "cacheLatencyMs": 3, "requestQueueDurationMs": 4}': "900",
    '{"total_time_ms": 900, "render_duration_ms": 3}': "900",
    '{"end_to_end_latency_ms": 900, "db_latency_ms": 3}': "900",
    '{"duration_ms": 900, "span_kind": "server", "attributes": {"total_time_ms": 3}}': "900",
    '{"msg": "GET /cart took 900 ms", "db_duration_ms": 3}': "900",
    '{"msg": "done elapsed_ms=900", "db_duration_ms": 3}': "900",
    "GET /cart db=3ms total=900ms": "900",
    "GET /cart db took 3 ms, served in 0.9s": "900",
    "GET /cart took 1.5s (db: 3ms)": "1500",
    "GET /cart cache miss 900ms db=3ms": "900",
    '{"path": "/cart", "db_duration_ms": 3}': "3",
    '{"path": "/cart", "duration": 900, "db_duration_ms": 3}': None,
    '{"requestTime": 1769860805123, "query_duration_ms": 3}': "3",
    '{"request_processing_time_ms": 900, "db_took_ms": 3}': "900",
    "GET /cart took 900ms (db total: 3ms)": "900",
    "GET /cart 200 900ms (upstream response time 3ms)": "900",
    "GET /cart stripe 3ms, total 900ms": "900",
    "GET /cart cost=900ms stripe 3ms": "900",
    # These only resemble limits, settings and lifetimes.
    "GET /cart Completed 504 Gateway Timeout in 900ms (ActiveRecord: 3.2ms)": "900",
    "GET /cart 408 Request Timeout 900 ms": "900",
    "GET /cart 405 Method Not Allowed 900ms": "900",
    "GET /cart served by upstream in 900ms": "900",
    "GET /cart in namespace default took 900ms": "900",
    "GET /config(900ms)": "900",
    '{"config_reload_duration_ms": 900}': "900",
    '{"rateLimitCheckLatencyMs": 900}': "900",
    '{"cache": {"duration_ms": 900}}': "900",
    # These are no durations.
    '{"max_config_reload_duration_ms": 900}': None,
    "GET /cart with a timeout of 900 ms": None,
    '{"request_time": 1769860805}': None,
    '{"request_time": 1769860805.25, "elapsed_ms": 900}': "900",
    '{"responseTime": 1769860805123}': None,
    '{"request_time_ms": 1769860805}': None,
    '{"request_time_ns": 1769860805000000000}': None,
    '{"latency_ns": 1769860805}': "1769.860805",
    '{"latency": "2562047h47m16.854775807s"}': None,
    '{"elapsed": "720h0m0s"}': "2592000000",
    '{"duration_ms": -1, "latency": "-5ms"}': None,
    '{"max_duration_ms": 5000, "latency_threshold_ms": 500, "p99_latency_ms": 80}': None,
    '{"cache_duration": "60s", "session_duration_s": 3600}': None,
    '{"video": {"duration_s": 212}, "audioDurationMs": 9000}': None,
    '{"video_duration_s": 212, "video_encode_duration_s": 4}': "4000",
    "GET /cart timeout=5000ms took 12ms": "12",
    "GET /cart failed, retrying in 500 ms": None,
    "GET /cart took -5ms": None,
    f"{ACCESS} 1769860805.123 0.250": "250",
    # lograge, GitLab, pino-http, morgan, Gin and Echo
    "method=GET path=/a controller=Carts action=show duration=900.25 view=40.43 db=3.2": "900.25",
    '{"queue_duration_s": 0.1, "db_duration_s": 0.08, "cpu_s": 0.5, "duration_s": 0.9}': "900",
    '{"req": {"url": "/a"}, "res": {"statusCode": 200}, "responseTime": 900}': "900",
    "GET /cart 200 900.125 ms - 12": "900.125",
    "GET /cart 200 12 - 900.125 ms": "900.125",
    '[GIN] 2026/01/31 - 12:00:00 | 200 |  900.25ms |  ::1 | GET      "/cart"': "900.25",
    '{"uri": "/", "latency": 900250000, "latency_human": "900.25ms"}': "900.25",
    # AWS's load balancers, Cloud Run, ECS, Logback's access log, Serilog and ASP.NET Core
    '{"request_processing_time": 0.001, "target_processing_time": 0.9}': "900",
    '{"request_processing_time": -1, "target_processing_time": -1}': None,
    '{"httpRequest": {"latency": "0.900s"}, "db_took_ms": 3}': "900",
    '{"event": {"duration": 900000000}, "ecs": {"version": "8.0"}, "db_took_ms": 3}': "900",
    '{"event.duration": 900000000, "ecs.version": "1.6.0", "log.level": "info"}': "900",
    '{"event": {"duration": 900}}': None,
    '{"requested_uri": "/", "status_code": 200, "elapsed_time": 900}': "900",
    '{"RequestMethod": "GET", "StatusCode": 200, "Elapsed": 900.25}': "900.25",
    '{"Properties": {"StatusCode": 200, "Elapsed": 900.25}}': "900.25",
    '{"State": {"ElapsedMilliseconds": 900, "DbElapsedMs": 3}}': "900",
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
