"""The console's fields, patterns, charts, columns and saved searches, in a browser."""

import csv
import itertools
import json
import re
import time
from random import Random

import pytest
from playwright.sync_api import expect

from millstream import Admin, NewTopic, Producer
from millstream.testing import Cluster
from millstream.v1 import search_service_pb2 as pb
from millstream_server.cli.commands.nodes.local.sample.requests import SERVICES
from millstream_server.cli.commands.nodes.local.sample.traffic import sample_lines
from tests.console.pages import (
    PHONE,
    button,
    cells,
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
    visit,
)
from tests.waiting import wait_until

CALLS = "**/millstream.v1.SearchService/"
MINUTE_MS = 60_000
# Yesterday's noon, because the sample logs depend on the time of day.
START_MS = int(time.time() // 86_400 * 24 - 12) * 60 * MINUTE_MS
REQUESTS = 300
MARKUP = "<img src=x onerror=alert(1)>"


def hour_from(start_ms):
    """Return a fixed time range, with which results do not depend on the speed of the tests."""
    ends = {"since": start_ms // 1000, "until": start_ms // 1000 + 3600}
    return {name: time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at)) for name, at in ends.items()}


def web_lines():
    """Yield an hour with five requests a minute, and three errors near its end."""
    for number in range(REQUESTS):
        path, duration_ms = ("/cart", 10) if number % 5 else ("/pay", 1000 + number)
        more = {"path": path, "duration_ms": duration_ms, "user": f"u{number:03}"}
        yield (
            number * 12_000,
            {"level": "INFO", "message": f"Served request {number}", "attributes": more},
        )
    for number in range(3):
        message = f"Disk {number} is full {MARKUP}" + " again" * 40
        more = {"service": MARKUP, "blocks": list(range(600))}
        yield 50 * MINUTE_MS + number, {"level": "ERROR", "message": message, **more}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=1, console_enable=True) as cluster:
        client = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**client) as admin, Producer(**client) as producer:
            admin.create_topics(
                [NewTopic("web", 2), *(NewTopic(f"logs.{name}", 1) for name in SERVICES)]
            )
            for index, (time_ms, line) in enumerate(web_lines()):
                producer.send(
                    "web", json.dumps(line), partition=index % 2, timestamp_ms=START_MS + time_ms
                )
        yield cluster


def open_web(page, **parameters):
    visit(page, "logs", topics="web", **hour_from(START_MS), **parameters)


def sidebar(page):
    return page.get_by_role("region", name="Fields of the hits")


def values(page, name):
    return page.get_by_role("list", name=f"Values of {name}").get_by_role("listitem")


def expect_hits(page, count):
    expect(link(page, "Lines")).to_have_attribute("aria-current", "page")
    expect(heading(page, f"{count} hits")).to_be_visible()


def test_the_incident_of_the_sample_logs_is_solved_in_four_clicks(page, cluster):
    end_ms = START_MS + 60 * MINUTE_MS
    sample = itertools.takewhile(
        lambda line: line.timestamp_ms < end_ms, sample_lines(end_ms, Random(1))
    )
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for time_ms, service, value, is_span, _ in sample:
            if time_ms >= START_MS and not is_span:
                producer.send(f"logs.{service}", value, timestamp_ms=time_ms)
    visit(page, "logs", topics="@logs", **hour_from(START_MS))

    link(page, "Patterns").click()
    new = rows(page, "patterns").filter(has=page.get_by_text("new", exact=True))
    expect(new.filter(has_text="Deployed version 2.8.0, with a pool of 2")).to_be_in_viewport()
    expect(new.filter(has_text="PoolTimeout")).to_be_in_viewport()
    new.filter(has_text="PoolTimeout").click()
    expect(page.get_by_role("dialog")).to_contain_text("POST /checkout 502")
    button(page, "Show all matching lines").click()
    expect(values(page, "service")).to_have_text([re.compile("^payments")])
    expect(messages(page).first).to_contain_text("all 2 connections were busy")
    lines(page).first.click()
    expect(page.get_by_role("definition").filter(has_text="2.8.0")).to_be_visible()
    expect(open_dialog(page, "Whole trace")).to_contain_text("POST /checkout 502")


@pytest.mark.full
def test_the_sidebar_counts_all_hits_and_a_click_filters_or_excludes(page):
    open_web(page)
    expect(values(page, "service")).to_have_text([f"{MARKUP} 3"])
    field(page, "Find a field").fill("pa")
    expect(values(page, "service")).to_have_count(0)
    button(sidebar(page), "path").click()
    expect(values(page, "path")).to_have_text(["/cart 240", "/pay 60"])
    button(page, "Show only path /pay: 60").click()
    expect_hits(page, 60)
    page.go_back()
    button(page, "Exclude path /cart").click()
    expect_hits(page, 63)
    page.reload()
    expect(values(page, "path")).to_have_text(["/pay 60"])


@pytest.mark.full
def test_columns_wrapping_and_order_survive_a_reload(page):
    open_web(page)
    for name in (
        "Show path as a column",
        "Show user as a column",
        "Move the column user left",
        "Remove the column service",
        "Oldest first",
        "Wrap",
    ):
        button(page, name).click()
    page.reload()
    expect(lines(page).first.locator("> span")).to_have_text(
        ["INFO", "u000", "/pay", "Served request 0 duration_ms=1000"]
    )
    expect(page.get_by_text("The oldest 200 hits are loaded.")).to_be_visible()
    page.locator(".list-end").scroll_into_view_if_needed()
    expect(page.get_by_text("There are no newer hits")).to_be_attached()

    search(page, "disk")
    expect(lines(page)).to_have_count(3)
    is_clipped = "(text) => text.scrollWidth > text.clientWidth"
    wait_until(lambda: not messages(page).first.evaluate(is_clipped))
    button(page, "Wrap").click()
    wait_until(lambda: messages(page).first.evaluate(is_clipped))


@pytest.mark.full
def test_new_patterns_come_first_and_a_click_shows_exactly_their_lines(page):
    open_web(page, tab="patterns", q="disk OR path=/pay")
    patterns = rows(page, "patterns")
    expect(patterns).to_have_text(
        [re.compile(r"^newDisk <\*>"), re.compile(r"^Served request <\*>")]
    )
    expect(patterns.locator("img")).to_have_count(0)
    expect(cells(patterns.last).nth(2).locator("b")).to_have_text("60")
    expect(patterns.first.get_by_role("img")).to_have_accessible_name(re.compile("^Up to 3 lines"))
    patterns.last.click()
    expect_hits(page, 60)
    page.go_back()
    button(patterns.last, "Exclude this pattern").click()
    expect(heading(page, "3 hits")).to_be_visible()
    page.go_back()
    button(page, "New and rising").click()
    expect(patterns).to_have_count(1)
    assert [pattern["count"] for pattern in run_copied_command(page)] == [3]
    field(page, "Period in which patterns are new").select_option(label="New: last 5 min")
    expect(
        page.get_by_text("No pattern appeared or rose sharply in the last 5 min")
    ).to_be_visible()


@pytest.mark.full
def test_a_table_shows_a_statistic_by_a_field_and_leads_to_the_lines(page):
    open_web(page)
    button(page, "Chart duration_ms").click()
    field(page, "Statistic").select_option(label="Maximum")
    field(page, "Group by").click()
    page.get_by_role("option", name="path").click()
    button(page, "Table").click()
    page.reload()
    groups = rows(page, "groups")
    expect(cells(groups.first)).to_have_text(["/pay", "", "1.3 s", "60", "20%", ""])
    assert [row["max(duration_ms)"] for row in run_copied_command(page)] == [1295, 10, None]
    with page.expect_download() as saved:
        button(page, "Download as CSV").click()
    assert saved.value.suggested_filename == "millstream-chart.csv"
    table = csv.reader(saved.value.path().read_text("utf-8-sig").splitlines())
    assert next(table) == ["path", "count", "max(duration_ms)"]
    assert list(table) == [["/pay", "60", "1295"], ["/cart", "240", "10"], ["", "3", ""]]
    groups.filter(has_text="(none)").click()
    expect_hits(page, 3)


@pytest.mark.full
def test_a_click_on_a_bar_shows_the_lines_of_its_group_and_time(page):
    open_web(page)
    button(page, "Chart path").click()
    expect(cells(rows(page, "groups").first)).to_have_text(["/cart", "4", "240", ""])
    plot = page.get_by_role("img", name="Lines per 1 min").locator(".u-over")
    box = plot.bounding_box()
    plot.click(position={"x": box["width"] * 10.5 / 60, "y": box["height"] * 0.9})
    expect(messages(page)).to_contain_text([f"request {number} " for number in (54, 53, 52, 51)])
    expect_hits(page, 4)


@pytest.mark.full
def test_a_chart_says_that_it_is_cut_approximate_or_invalid(page):
    open_web(page, tab="chart", by="path", stat="p95(blocks)", top="1", **{"as": "table"})
    expect(rows(page, "groups")).to_contain_text(["≈"])
    expect(page.get_by_role("note")).to_contain_text(re.compile("1 of 3 .* approximate, within"))
    field(page, "Field of the statistic").fill("duraton")
    field(page, "Field of the statistic").press("Enter")
    expect(page.get_by_role("status").filter(has_text="duraton")).to_be_visible()
    open_web(page, tab="chart", stat="p200(duration_ms)")
    expect(page.get_by_role("alert")).to_contain_text(re.compile("p200", re.IGNORECASE))


def expect_partial_download(page, tab, omission):
    with page.expect_download() as saved:
        button(page, "Download as CSV").click()
    assert saved.value.suggested_filename == f"millstream-{tab}-partial.csv"
    expect(page.locator(".toast")).to_contain_text(omission)


@pytest.mark.full
def test_the_download_of_a_cut_chart_says_so(page):
    open_web(page, tab="chart", by="path", top="2")
    expect_partial_download(page, "chart", "top 2 of 3")


@pytest.mark.full
def test_the_download_of_an_incomplete_pattern_list_says_so(page):
    response = pb.ListPatternsResponse(
        progress={"failures": [{"topic": "web", "message": "it has no leader"}]},
        summary={"omitted_patterns": 2, "ungrouped_lines": 5},
    )
    page.route(f"{CALLS}ListPatterns", lambda route: respond(route, response))
    open_web(page, tab="patterns")
    omission = "2 patterns. 5 lines could not be grouped. 1 partition could not be searched."
    expect_partial_download(page, "patterns", omission)


@pytest.mark.full
@pytest.mark.parametrize("form", ["patterns", "table", "graph"])
def test_a_row_leads_to_exactly_its_lines_while_a_relative_range_moves(page, cluster, form):
    tab, table = ("patterns", "patterns") if form == "patterns" else ("chart", "groups")
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for _ in range(REQUESTS):
            producer.send(form, "Served")
        producer.flush()
        visit(page, "logs", topics=form, tab=tab, by="message", order="oldest", **{"as": form})
        expect(rows(page, table)).to_contain_text([str(REQUESTS)])
        producer.send(form, "Served")
    rows(page, table).click()
    expect_hits(page, REQUESTS)
    page.go_back()
    expect(field(page, "Time range")).to_have_value("1h")


@pytest.mark.full
def test_refreshing_the_sidebar_includes_the_lines_since_the_search(page, cluster):
    fields = pb.ListFieldsResponse(progress={}, list={"total_lines": 1})
    page.route(f"{CALLS}ListFields", lambda route: respond(route, fields), times=1)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("growing", "first")
        producer.send("growing", "second")
        producer.flush()
        visit(page, "logs", topics="growing")
        expect(button(page, "Refresh")).to_be_visible()
        producer.send("growing", "third")
    button(page, "Refresh").click()
    expect(sidebar(page)).to_contain_text("3 lines")


@pytest.mark.full
def test_graphs_of_all_time_include_old_lines_that_were_imported_later(page, cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("imported", 1)])
    old_ms = int((time.time() - 100 * 3600) * 1000)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for _ in range(REQUESTS):
            producer.send("imported", "new")
        producer.send("imported", "old", timestamp_ms=old_ms)
    visit(page, "logs", topics="imported", since="all")
    expect(page.get_by_text("1 h per bar")).to_be_visible()
    link(page, "Chart").click()
    expect(heading(page, "Lines per 2 h")).to_be_visible()


@pytest.mark.full
def test_failed_and_incomplete_scans_are_reported_and_can_be_repeated(page):
    progress = {"failures": [{"topic": "web", "partition": 1, "message": "it has no leader"}]}
    fields = pb.ListFieldsResponse(progress=progress, list={"provisional": True, "total_lines": 7})
    error = {"code": "internal", "message": "a worker died"}
    page.route(f"{CALLS}ListFields", lambda route: respond(route, fields), times=1)
    page.route(f"{CALLS}ListPatterns", lambda route: respond(route, error=error), times=1)
    open_web(page, tab="patterns")
    expect(page.get_by_role("alert")).to_have_text("A worker died.")
    expect(sidebar(page)).to_contain_text(
        "incomplete. web:1 could not be searched. It has no leader."
    )
    expect(sidebar(page)).to_contain_text("7 lines so far")
    button(page, "Read all").click()
    expect(sidebar(page)).to_contain_text("303 lines")
    button(page, "Try again").click()
    expect(rows(page, "patterns")).to_have_count(2)


@pytest.mark.full
def test_fields_are_read_after_the_lines_and_give_way_to_a_tab(page):
    calls = []
    page.on("request", lambda request: calls.extend(request.url.split("SearchService/")[1:]))
    page.route(f"{CALLS}List*", lambda route: None)
    with page.expect_request(f"{CALLS}ListFields"):
        open_web(page)
    expect_hits(page, 303)
    with (
        page.expect_request(f"{CALLS}ListPatterns"),
        page.expect_event("requestfailed", lambda request: request.url.endswith("Fields")),
    ):
        link(page, "Patterns").click()
    with page.expect_event("requestfailed", lambda request: request.url.endswith("Patterns")):
        button(page, "Stop").click()
    expect(heading(page, "The search was stopped")).to_be_visible()
    expect(button(page, "List the fields")).to_be_visible()
    assert calls == ["Search", "Search", "ListFields", "ListPatterns"]


def test_fields_do_not_wait_for_the_histogram(page):
    def hold_count(route):
        if not pb.SearchRequest.FromString(route.request.post_data_buffer[5:]).HasField("count"):
            route.continue_()

    page.route(f"{CALLS}Search", hold_count)
    open_web(page)
    expect(sidebar(page)).to_contain_text("303 lines")
    expect(page.get_by_text("Counting…")).to_be_visible()


@pytest.mark.full
def test_names_and_rare_values_are_completed_from_lines_that_are_not_shown(page):
    open_web(page, q="disk")
    query = field(page, "Query")
    query.fill("us")
    page.get_by_role("option", name="user=").click()
    query.press_sequentially("299")
    page.get_by_role("option", name="u299").click()
    query.press("Enter")
    expect(messages(page)).to_contain_text(["Served request 299"])


@pytest.mark.full
def test_a_search_is_saved_with_its_view_and_can_be_replaced_and_deleted(page):
    open_web(page, tab="chart", by="path")
    for query, action in (("disk", "Save"), ("duration_ms>10", "Replace")):
        field(page, "Query").fill(query)
        dialog = open_dialog(page, "Saved searches")
        field(dialog, "Save the current search as").fill("Slow paths")
        button(dialog, action).click()
        expect(dialog).to_have_count(0)
    visit(page, "logs")
    link(open_dialog(page, "Saved searches"), "Slow paths").click()
    expect(cells(rows(page, "groups"))).to_have_text(["/pay", "1", "60", ""])
    button(open_dialog(page, "Saved searches"), "Delete Slow paths").click()
    button(dialog, "Delete").click()
    expect(dialog).to_contain_text("There are no saved searches")


@pytest.mark.full
def test_on_a_phone_the_lines_get_most_of_the_screen_and_topics_are_not_clipped(page):
    page.set_viewport_size(PHONE)
    open_web(page)
    expect_hits(page, 303)
    assert page.locator(".line-list").bounding_box()["height"] > 0.6 * PHONE["height"]
    dialog = open_dialog(page, "Show the fields")
    button(dialog, "Show only level ERROR: 3").click()
    expect(dialog).to_have_count(0)
    button(page, "More actions").click()
    button(page, "Oldest first").click()
    expect(messages(page)).to_contain_text(["Disk 0", "Disk 1", "Disk 2"])

    topics = field(page, "Topics")
    topics.fill(", ".join(f"logs.{name}" for name in SERVICES))
    fits = "(box) => box.scrollWidth <= box.clientWidth && box.scrollHeight <= box.clientHeight"
    for width in (390, 1280):
        page.set_viewport_size(PHONE | {"width": width})
        wait_until(lambda: topics.evaluate(fits))
