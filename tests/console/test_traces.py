"""Spans in the console: among the lines, on the overview, and as a waterfall."""

import json
import re
import time
from urllib.request import Request, urlopen

import pytest
from playwright.sync_api import expect

from millstream import Producer
from millstream.testing import Cluster
from millstream.v1 import search_service_pb2 as pb
from tests.console.pages import (
    address_of,
    button,
    copied,
    definition,
    field,
    heading,
    lines,
    link,
    messages,
    open_dialog,
    respond,
    rows,
    run_copied_command,
    search,
    steps,
    visit,
)

pytestmark = pytest.mark.full

SLOW, FAILED, DEEP = "a" * 32, "b" * 32, "c" * 32
SQL = "SELECT * FROM orders WHERE note LIKE ?"
TRACEBACK = (
    "Traceback (most recent call last):\n  File \"pay.py\", line 7, in charge\nKeyError: 'card'"
)
INTERNAL, SERVER, CLIENT, PRODUCER, CONSUMER = range(1, 6)
START_MS = (int(time.time()) - 600) * 1000
DEEP_SPANS = 10_000


def attributes_of(values):
    kinds = {int: "intValue", str: "stringValue"}
    return [{"key": key, "value": {kinds[type(one)]: one}} for key, one in values.items()]


def span(trace, number, parent, name, kind, times_ms, attributes=None, *, failed=False):
    start_ns, end_ns = (str((START_MS + ms) * 1_000_000) for ms in times_ms)
    thrown = attributes_of({"exception.stacktrace": TRACEBACK})
    events = [{"name": "exception", "timeUnixNano": end_ns, "attributes": thrown}]
    return {
        "traceId": trace,
        "spanId": f"{number:016x}",
        "parentSpanId": f"{parent:016x}" if parent else "",
        "name": name,
        "kind": kind,
        "startTimeUnixNano": start_ns,
        "endTimeUnixNano": end_ns,
        "attributes": attributes_of(attributes or {}),
        **({"status": {"code": 2}, "events": events} if failed else {}),
    }


def request(trace, route, times_ms, *, failed=False):
    attributes = {"http.route": route, "http.response.status_code": 500 if failed else 200}
    return span(trace, 1, 0, f"GET {route}", SERVER, times_ms, attributes, failed=failed)


def job(number, attempt, times_ms):
    attributes = {
        "messaging.millstream.delivery_count": attempt,
        "messaging.millstream.wait_ms": times_ms[0] - 910,
    }
    return span(SLOW, number, 4, "process mails", CONSUMER, times_ms, attributes)


def export(cluster, service, spans):
    resource = {"attributes": attributes_of({"service.name": service})}
    body = {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]}
    headers = {"Content-Type": "application/json"}
    url = f"http://{address_of(cluster)}/v1/traces"
    with urlopen(Request(url, json.dumps(body).encode(), headers)) as response:
        assert "partialSuccess" not in json.load(response)


def fill(cluster):
    """Store the spans of the services shop and mailer, and the lines of shop and nginx."""
    stock = {"url.full": "http://stock/items", "http.route": "/items"}
    locked = {"name": "lock acquired", "timeUnixNano": str((START_MS + 720) * 1_000_000)}
    shop = [
        request(SLOW, "/orders", (0, 950)),
        span(SLOW, 2, 1, "SELECT", CLIENT, (20, 820), {"db.statement": SQL})
        | {"events": [locked], "links": [{"traceId": FAILED, "spanId": f"{1:016x}"}]},
        span(SLOW, 3, 1, "GET", CLIENT, (830, 890), stock),
        span(SLOW, 4, 1, "send mails", PRODUCER, (900, 910)),
        span(SLOW, 7, 99, "render", INTERNAL, (915, 940)),
        request(FAILED, "/pay", (2000, 2030), failed=True),
        *(request(f"{at:032x}", "/orders", (3000 + at, 3005 + at)) for at in range(1, 5)),
    ]
    export(cluster, "shop", shop)
    export(cluster, "mailer", [job(5, 1, (1100, 1150)), job(6, 2, (1400, 1460))])
    in_query = {"trace_id": SLOW, "span_id": f"{2:016x}"}
    logged = [
        {"service": "shop", "level": "WARNING", "message": "no index", **in_query},
        {"service": "shop", "level": "INFO", "message": "served", "path": "/orders"},
        {"service": "nginx", "level": "INFO", "message": "served", "path": "/logo"},
        {"service": "shop", "level": "ERROR", "message": "unhandled", "exception": TRACEBACK},
    ]
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for line in logged:
            value = json.dumps(line | ({"duration_ms": 3} if "path" in line else {}))
            producer.send("logs", value, timestamp_ms=START_MS + 500)


def fill_deep(cluster):
    """Store a chain of spans that is older than the others, and whose last span is the slowest."""
    start_ms = -7_200_000
    times_ms = (start_ms, start_ms + 100)
    chain = [span(DEEP, at + 1, at, f"call {at}", INTERNAL, times_ms) for at in range(DEEP_SPANS)]
    export(cluster, "deep", chain)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=1, console_enable=True, auto_create_log_topics_enable=True) as cluster:
        fill(cluster)
        yield cluster


def panel(page, title):
    return page.get_by_role("region", name=title, exact=True)


def test_the_lines_have_only_failed_spans_until_the_user_asks_for_all(page):
    visit(page, "logs")
    expect(heading(page, "5 hits")).to_be_visible()
    expect(panel(page, "Fields of the hits")).to_contain_text("span_kind")
    expect(panel(page, "Fields of the hits")).not_to_contain_text("db.statement")
    assert len(run_copied_command(page)) == 5
    alert_query = field(open_dialog(page, "Create an alert"), "Query")
    expect(alert_query).to_have_value(re.compile("^NOT "))
    expect(alert_query).to_have_accessible_description(re.compile("leaves out the spans"))
    page.keyboard.press("Escape")
    link(page, "Show all spans").click()
    expect(heading(page, "16 hits")).to_be_visible()
    page.reload()
    query = messages(page).filter(has_text="SELECT")
    expect(query).to_have_text(f'SELECT 800 ms db.statement="{SQL}" span_kind=client')
    link(page, "Show only failed spans").click()
    link(page, "Patterns").click()
    expect(rows(page, "patterns").filter(has_text="KeyError")).to_have_count(1)
    expect(rows(page, "patterns")).to_have_count(3)


def test_a_search_without_hits_offers_all_spans_and_a_query_about_spans_shows_them(page):
    visit(page, "logs", q="SELECT")
    button(page, "Search all spans").click()
    expect(heading(page, "1 hit")).to_be_visible()
    visit(page, "logs")
    search(page, "span_kind=consumer")
    expect(heading(page, "2 hits")).to_be_visible()


def test_the_overview_counts_each_request_once_and_leads_to_a_slow_statement(page):
    visit(page, "dashboards/Overview")
    expect(link(panel(page, "Lines by service"), "shop 4")).to_be_visible()
    routes = panel(page, "Slowest routes").locator("tbody tr")
    counts = [r"^/orders950 ms5\d+%$", "^/pay", "^/logo"]
    expect(routes).to_have_text(list(map(re.compile, counts)))
    link(routes, "/orders").click()
    dialog = page.get_by_role("dialog", name=f"Example trace {SLOW}")
    expect(panel(dialog, "Slowest step")).to_contain_text(SQL)
    button(dialog, "Show all matching lines").click()
    expect(heading(page, "5 hits")).to_be_visible()
    page.go_back()
    expect(heading(page, "Overview")).to_be_visible()


def test_an_error_pattern_leads_to_a_trace_and_to_its_span_and_line(page):
    visit(page, "logs", tab="patterns")
    rows(page, "patterns").filter(has_text="KeyError").click()
    expect(steps(page.get_by_role("dialog"))).to_contain_text(["failed"])
    page.keyboard.press("Escape")
    expect(heading(page, "2 hits")).to_be_visible()


def test_a_pasted_id_opens_a_waterfall_that_works_with_the_keyboard(page):
    visit(page, "logs")
    field(page, "Query").fill(SLOW)
    link(page, "Whole trace").click()
    dialog = page.get_by_role("dialog")
    texts = ["GET /orders", SQL, "no index", "http://stock/items", "send mails"]
    texts += ["attempt 1waited 190 ms", "attempt 2", "Missing span", "render"]
    expect(steps(dialog)).to_contain_text(texts)
    expect(dialog.locator(".notice")).to_contain_text("Missing: 1 span")
    assert copied(page, "Copy a link to this trace").endswith(f"/#/logs?trace={SLOW}")
    steps(dialog).first.focus()
    page.keyboard.press("j")
    page.keyboard.press("ArrowLeft")
    expect(steps(dialog)).to_have_count(len(texts) - 1)
    page.keyboard.press("Enter")
    expect(definition(dialog, "db.statement")).to_have_text(SQL)


def test_a_span_shows_its_events_at_their_times_and_its_link_opens_the_other_trace(page):
    visit(page, "logs", trace=SLOW)
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_label("Events and links")).to_contain_text("lock acquired+700 ms")
    link(dialog, f"Trace {FAILED}").click()
    expect(steps(dialog)).to_contain_text(["GET /pay"])


def test_a_trace_reports_partitions_that_could_not_be_searched(page):
    progress = pb.SearchProgress(failures=[{"topic": "logs", "message": "it has no leader"}])
    response = pb.GetTraceResponse(progress=progress, summary={})
    page.route("**/GetTrace", lambda route: respond(route, response))
    visit(page, "logs", trace=SLOW)
    expect(page.get_by_role("dialog")).to_contain_text("1 partition could not be read. It has no")


def test_the_slowest_of_ten_thousand_nested_spans_is_one_click_away(page, cluster):
    fill_deep(cluster)
    visit(page, "logs", trace=DEEP)
    dialog = page.get_by_role("dialog")
    button(dialog, "Rows under call 0").click()
    expect(steps(dialog)).to_have_count(1)
    button(dialog, "Go to the step").click()
    last = steps(dialog).filter(has_text=f"call {DEEP_SPANS - 1}")
    expect(last).to_be_focused()
    expect(last).to_be_in_viewport()
    expect(definition(dialog, "message")).to_be_in_viewport()
    assert steps(dialog).count() < 100


def test_a_placeholder_is_neither_an_example_nor_a_link(page, cluster):
    traced = "d" * 32
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for at, trace_id in enumerate([traced, *["N/A"] * 21]):
            line = {"service": "cron", "message": "swept", "trace_id": trace_id, "duration_ms": at}
            producer.send("logs", json.dumps(line), timestamp_ms=START_MS - 7_200_000 + at)
    visit(page, "logs", q="service=cron", since="3h", example="slowest")
    expect(page.get_by_role("dialog", name=f"Example trace {traced}")).to_be_visible()

    visit(page, "logs", q='trace_id="N/A"', since="3h")
    expect(heading(page, "21 hits")).to_be_visible()
    lines(page).first.click()
    expect(button(page, "Surrounding lines")).to_be_visible()
    expect(button(page, "Whole trace")).to_have_count(0)
