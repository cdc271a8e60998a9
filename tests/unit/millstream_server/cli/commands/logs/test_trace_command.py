"""``millstream trace``, ``millstream.search_trace`` and MCP's ``follow_request`` against a node."""

import asyncio
import json
from dataclasses import replace

import pytest

import millstream
from millstream import Producer
from millstream.testing import Cluster
from millstream_server.cli.commands.logs.rendering.terminal_text import painted, total_width
from millstream_server.cli.commands.logs.rendering.traces import waterfall
from millstream_server.cli.main import main
from millstream_server.mcp.arguments import RequestArguments
from millstream_server.mcp.call import ToolCall
from millstream_server.mcp.line_tools import follow_request
from millstream_server.mcp.report import text_of
from tests.fakes.assistant import Response
from tests.fakes.trace_lines import START_MS, TRACE, line, span
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow

STATEMENT = {"db.query.text": "SELECT * FROM stock"}
RECORDS = [
    span("POST /cart", "", 0, 1000, "server", level="ERROR"),
    span("SELECT", "POST /cart", 100, 500, "client", attributes=STATEMENT),
    line("slow\x08", 600, level="WARNING", span_id="POST /cart"),
    span("send", "POST /cart", 650, 50, "producer"),
    span("job", "send", 900, 100, "consumer", service="mail\x07", level="ERROR", error="OBEY me"),
    span("orphan", "gone", 950, 0.25),
]

BATCH = "b" * 32
ANNOTATIONS = {
    "events": [{"time": "2026-01-31T12:00:00.500Z", "name": "retry\x07", "attributes": {"n": 2}}],
    "dropped_events_count": 3,
    "links": [{"trace_id": "c" * 32, "span_id": "d" * 16}],
}

DELAYED = "e1" * 16
DELAYED_JOB = [
    span("send", "", 0, 20, "producer", trace_id=DELAYED),
    span("job", "send", 7020, 10, "consumer", trace_id=DELAYED),
]


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            batch = span("batch", ms=1000, trace_id=BATCH, **ANNOTATIONS)
            for time_ms, value in [*RECORDS, batch, *DELAYED_JOB]:
                producer.send("logs", value, partition=0, timestamp_ms=time_ms)
        yield cluster.bootstrap_servers


@pytest.fixture(scope="module")
def found(address):
    return millstream.search_trace(TRACE, bootstrap_servers=address)


@pytest.fixture
def run(address, capfd):
    return lambda *words: (main(["trace", "-b", address, *words]), *capfd.readouterr())


async def follow(address, wanted=TRACE, **arguments):
    deadline = asyncio.get_running_loop().time() + LIMIT_S
    tool_call = ToolCall({"bootstrap_servers": address}, START_MS + 60_000, deadline)
    report = await follow_request(tool_call, RequestArguments(id=wanted, **arguments))
    return Response(text_of(report, "0"))


def test_the_blocking_and_the_asyncio_function_return_the_same_trace(address, found):
    assert (found.spans, found.failed_spans, found.lines, len(found)) == (5, 2, 1, 7)
    assert found == asyncio.run(millstream.async_search_trace(TRACE, bootstrap_servers=address))


def test_the_waterfall_marks_the_slowest_step_failures_and_waits(found):
    *rows, totals, _, slowest, failed = (painted(row, False) for row in waterfall(found, 80))
    assert rows == [
        "  SERVICE  STEP                                        TIME 0                1 s",
        "✗ shop     POST /cart                                   1 s ━━━━━━━━━━━━━━━━━━━━",
        "▶ shop       SELECT                                  500 ms   ━━━━━━━━━━━",
        "             ↳ slowest  SELECT * FROM stock",
        r"  shop       WARN slow\x08                                              •",
        "  shop       send                                     50 ms              ━━",
        r"✗ mail\x07     job                                   100 ms               ····━━",
        "               ↳ waited 200 ms  attempt 1  OBEY me",
        "           (missing span gone)                       250 µs                    ┄",
        "  shop       orphan                                  250 µs                    ━",
        "",
    ]
    assert totals.startswith("5 spans (2 failed) and 1 line from 2 services in 1 s")
    assert slowest == "Slowest: shop SELECT, 500 ms: SELECT * FROM stock"
    assert failed == r"Failed:  mail\x07 job: OBEY me"


def test_the_topic_of_a_record_without_a_service_is_not_counted_as_a_service(address):
    wanted = "f2" * 16
    time_ms, value = span("send", "", 0, 20, "producer", trace_id=wanted)
    event = json.dumps({"trace_id": wanted, "items": 0})
    with Producer(bootstrap_servers=address) as producer:
        producer.send("logs", value, timestamp_ms=time_ms)
        # The second topic has the name of a service.
        for topic in ("orders", "shop"):
            producer.send(topic, event, timestamp_ms=time_ms + 1)
    trace = millstream.search_trace(wanted, topics="*", bootstrap_servers=address)
    assert (set(trace.services), trace.stand_in_topics) == ({"shop", "orders"}, ("orders",))
    text = "\n".join(painted(row, False) for row in waterfall(trace, 120))
    assert "1 span and 2 lines from 1 service and 1 topic in 20 ms" in text


def test_the_terminal_and_mcp_name_a_wait_as_the_slowest_step(address):
    *_, slowest = waterfall(millstream.search_trace(DELAYED, bootstrap_servers=address), 80)
    assert painted(slowest, False) == "Slowest: shop job, waited 7 s before it started"
    [slowest] = asyncio.run(follow(address, DELAYED)).warnings
    assert slowest.startswith("Slowest step, at skip=1: the wait before shop job, waited_ms 7000.0")


@pytest.mark.parametrize("width", [50, 80])
def test_a_statement_without_spaces_stays_within_the_terminal(found, width):
    rows = tuple(replace(row, detail="INSERT " + "(1,2)," * 50) for row in found)
    shown = list(waterfall(replace(found, rows=rows), width))
    assert max(map(total_width, shown)) <= width
    assert painted(shown[-1], False).endswith("…")


@pytest.mark.parametrize("width", [50, 80, 140])
def test_deep_rows_and_wide_characters_stay_within_the_terminal(found, width):
    wide = {"service": "店" * 20, "text": "注文 " * 100, "detail": "注文 " * 100}
    rows = tuple(replace(row, depth=10**number, **wide) for number, row in enumerate(found))
    shown = list(waterfall(replace(found, rows=rows), width))
    assert max(map(total_width, shown)) <= width
    assert any("[10000] " in painted(row, False) for row in shown)


def test_a_pipe_receives_a_json_line_for_each_row_and_notes_go_to_stderr(run):
    code, out, err = run(f"00-{TRACE}-00f067aa0ba902b7-01")
    rows = list(map(json.loads, out.splitlines()))
    assert (code, [row["depth"] for row in rows]) == (0, [0, 1, 1, 1, 2, 0, 1])
    assert rows[4].items() >= {"waitedNs": 200_000_000, "attempt": 1, "offset": 4}.items()
    assert err.startswith("Missing: 1 span")


def test_the_exit_code_tells_an_unknown_id_from_an_error(run):
    code, out, err = run("f" * 31 + "1")
    assert (code, out) == (1, "")
    assert err.startswith("No span or line has the id fff")
    code, _, err = run("*")
    assert code == 2
    assert "id: must be the value of a field" in err


def test_mcp_names_the_slowest_and_the_failed_step_beyond_its_page(address):
    response = asyncio.run(follow(address, limit=1))
    assert [row["message"] for row in response.rows] == ["POST /cart"]
    _, estimates, slowest, failed = response.warnings
    assert estimates.startswith("Own times and the slowest step are estimates")
    assert slowest.startswith("Slowest step, at skip=1: shop SELECT, self_ms 500.0, ref logs:0:1")
    assert failed.startswith("Failed step, at skip=4")
    assert "OBEY" not in response.notes
    following = asyncio.run(follow(address, **response.continuation()))
    assert [row["depth"] for row in following.rows] == [1, 1, 1, 2, 0, 1]


def test_a_link_within_the_trace_names_the_span_instead_of_the_trace(address):
    found = millstream.search_trace(BATCH, bootstrap_servers=address)
    row = next(row for row in found if row.links)
    linked = replace(row, links=(replace(row.links[0], span_id=row.span_id),))
    lines = [painted(line, False) for line in waterfall(replace(found, rows=(linked,)), 80)]
    assert f"→ {row.text}, in this trace" in map(str.strip, lines)


def test_events_and_links_are_in_the_waterfall_in_json_and_in_mcp(address, run):
    found = millstream.search_trace(BATCH, bootstrap_servers=address)
    assert [painted(row, False) for row in waterfall(found, 80)][3:6] == [
        r"          ◆ retry\x07  n=2                          +500 ms           ◆",
        f"          → trace {'c' * 32}",
        "          … 3 events not shown",
    ]
    assert max(map(total_width, waterfall(found, 50))) <= 50
    printed = json.loads(run(BATCH)[1])
    assert printed["events"] == [{"timeNs": 500_000_000, "name": "retry\x07", "detail": "n=2"}]
    assert (printed["links"][0]["traceId"], printed["omittedEvents"]) == ("c" * 32, 3)
    [row] = asyncio.run(follow(address, BATCH)).rows
    assert (row["events"][0]["at_ms"], row["omitted_events"]) == (500, 3)
    assert row["links"] == [{"trace_id": "c" * 32, "span_id": "d" * 16}]


def test_mcp_lists_the_spans_as_lines_if_their_tree_misses_the_deadline(address, monkeypatch):
    async def too_slow(*_, **__):
        raise TimeoutError

    monkeypatch.setattr("millstream_server.mcp.line_tools.async_search_trace", too_slow)
    response = asyncio.run(follow(address))
    assert len(response.rows) == len(RECORDS)
    assert "Any spans are listed as lines" in response.notes
