"""The console lists each exception once, with the other errors of its requests below it."""

import csv
import json
import time

import pytest
from playwright.sync_api import expect

from millstream import Producer
from millstream.testing import Cluster
from millstream.v1 import search_service_pb2 as pb
from tests.console.pages import (
    button,
    heading,
    link,
    panel,
    respond,
    rows,
    run_copied_command,
    visit,
)

pytestmark = pytest.mark.full

TRACEBACK = """Traceback (most recent call last):
  File "/app/payments.py", line {number}, in charge
KeyError: 'card{number}'"""


def failed_request(number):
    common = {"service": "shop", "trace_id": f"{number}b" * 16, "version": f"2.{number // 3}"}
    exception = TRACEBACK.format(number=number)
    yield {**common, "level": "critical", "message": "payment failed", "exception": exception}
    yield {**common, "level": "error", "message": "POST /pay", "exception": exception}
    yield {**common, "level": "error", "message": "responded with status 500", "service": "edge"}


@pytest.fixture(scope="module")
def cluster():
    lines = [line for number in (1, 2, 3) for line in failed_request(number)]
    lines.append({"service": "shop", "level": "error", "message": "the disk is full"})
    lines.append({"service": "shop", "level": "info", "message": "started"})
    with Cluster(console_enable=True) as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for at, line in enumerate(lines):
                producer.send("logs.shop", json.dumps(line), timestamp_ms=f"{60 - at}s")
        yield cluster


def test_a_problem_has_its_place_versions_consequences_and_a_trace(page):
    visit(page, "logs", topics="@logs")
    link(page, "Problems").click()
    expect(rows(page, "patterns")).to_have_count(2)
    raised, other = rows(page, "patterns").all()
    expect(link(raised, "KeyError in charge (payments.py)")).to_be_visible()
    expect(raised.get_by_role("cell").nth(2)).to_have_text("36 lines")
    expect(raised).to_contain_text("Versions 2.1, 2.0")
    expect(raised.get_by_label("Consequences")).to_have_text(
        "3 \N{MULTIPLICATION SIGN} responded with status <*>"
    )
    expect(other).to_contain_text("the disk is full")
    expect(link(other, "Example trace")).to_have_count(0)
    link(raised, "Example trace").click()
    expect(page.get_by_role("dialog")).to_contain_text("3b" * 16)
    button(page, "Show all matching lines").click()
    expect(heading(page, "6 hits")).to_be_visible()


def test_a_problem_names_its_root_cause(page, cluster):
    link_text = "The above exception was the direct cause of the following exception:"
    wrapper = TRACEBACK.format(number=2).replace("charge", "pay").replace("KeyError", "Declined")
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("wrapped", f"{TRACEBACK.format(number=1)}\n\n{link_text}\n\n{wrapper}")
    visit(page, "logs", topics="wrapped", tab="problems")
    title = "Declined in pay (payments.py), caused by KeyError @ charge (payments.py)"
    expect(link(page, title)).to_be_visible()


def test_a_consequence_leads_to_its_own_lines(page):
    visit(page, "logs", topics="@logs", tab="problems")
    link(page, "responded with status <*>").click()
    expect(heading(page, "3 hits")).to_be_visible()


def test_the_command_and_the_file_have_the_same_problems(page):
    visit(page, "logs", topics="@logs", tab="problems")
    with page.expect_download() as download:
        button(page, "Download as CSV").click()
    saved = csv.DictReader(download.value.path().read_text("utf-8-sig").splitlines())
    assert [row["occurrences"] for row in saved] == ["3", "1"]
    assert len(run_copied_command(page)) == 2


def test_the_overview_counts_a_failed_request_once(page):
    visit(page, "dashboards/Overview")
    errors = panel(page, "Failed requests and other errors by service")
    expect(link(errors, "shop 4")).to_be_visible()
    expect(link(errors, "edge 3")).to_be_visible()
    expect(errors).to_contain_text("The total is 4.")
    problems = panel(page, "New problems")
    expect(link(problems, "KeyError in charge (payments.py)")).to_be_visible()
    expect(link(problems, "the disk is full")).to_be_visible()


def change_graph_of_requests(page, **response):
    """Replace the response for the graph, and return its panel."""

    def replace(route):
        if not pb.SearchRequest.FromString(route.request.post_data_buffer[5:]).count.totals:
            return route.continue_()
        return respond(route, pb.SearchResponse(**response))

    page.route("**/millstream.v1.SearchService/Search", replace)
    visit(page, "dashboards/Overview")
    return panel(page, "Failed requests and other errors by service")


def groups_with_totals():
    totals = [{"values": [name], "condition": name} for name in ("shop", "edge")]
    groups = [total | {"bucket_start_ms": int(time.time() * 1000)} for total in totals]
    return [group | {"count": 1, "statistics": [{"value": 1}]} for group in groups + totals]


def test_the_overview_counts_all_requests_separately_if_services_overlap(page):
    progress = {"supports_statistics": True, "partitions_total": 2}
    errors = change_graph_of_requests(page, progress=progress, counts=groups_with_totals())
    expect(link(errors, "shop 1")).to_be_visible()
    expect(errors).to_contain_text("The total is 4.")


def test_the_overview_shows_no_total_that_lacks_a_partition(page):
    failure = {"topic": "logs.shop", "message": "the partition has no leader"}
    progress = {"failures": [failure], "supports_statistics": True, "partitions_total": 2}
    errors = change_graph_of_requests(page, progress=progress, counts=groups_with_totals())
    expect(errors).to_contain_text("per ")
    expect(errors).not_to_contain_text("The total is")
    expect(errors).to_contain_text("shop peak")
