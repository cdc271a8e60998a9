"""Dashboards in a browser, on the lines of several kinds of sender."""

import json
import re
import time
from urllib.request import Request, urlopen

import pytest
from playwright.sync_api import expect

from millstream import Admin, AlertRule, Dashboard, DashboardPanel, Policy, Producer
from millstream.testing import Cluster
from millstream.v1 import search_service_pb2 as pb
from tests.console.pages import (
    address_of,
    button,
    field,
    heading,
    lines,
    link,
    open_dialog,
    panel,
    respond,
    submit,
    visit,
)

pytestmark = pytest.mark.full

SEARCH = "**/millstream.v1.SearchService/Search"
ACCESS = '10.0.0.7 - - [{time}] "GET {path} HTTP/1.1" {status} 157 "-" "curl/8.5.0"{rest}'
HIDE = """
hidden => {
  Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
}
"""


def sent_lines():
    """Yield the service and the text of each line."""
    now = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.gmtime())
    for number in range(4):
        for service, path, status, rest in (
            ("timed", f"/reports/{number}", 200, " 2.500"),
            ("timed", "/cart", 502, ' "10.1.1.1" 0.004 0.003'),
            ("untimed", "/about", 200, ""),
        ):
            yield service, ACCESS.format(time=now, path=path, status=status, rest=rest)
        yield "python", f"INFO:shop.web:GET /search/{number} took {700 + number} ms"
        yield "python", f"ERROR:shop.db:Connection {number} was refused"


def send_otlp(cluster):
    attributes = [
        {"key": "url.path", "value": {"stringValue": "/pay/17"}},
        {"key": "http.server.request.duration", "value": {"doubleValue": 1.25}},
    ]
    record = {"severityText": "INFO", "body": {"stringValue": "served"}, "attributes": attributes}
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "otel"}}]}
    body = {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": [record]}]}]}
    url = f"http://{address_of(cluster)}/v1/logs"
    urlopen(Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})).close()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=1, console_enable=True) as cluster:
        client = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**client) as admin, Producer(**client) as producer:
            admin.create_topics(["logs"])
            admin.apply_alerts([AlertRule("refusals", "logs", "refused", above=0)])
            for service, text in sent_lines():
                producer.send("logs", text, headers={"service": service})
        send_otlp(cluster)
        yield cluster


@pytest.fixture
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin
        for dashboard in admin.list_dashboards()[1:]:
            admin.delete_dashboard(dashboard.name)


def number(title, query=""):
    return DashboardPanel(title, "number", "logs", query)


def show(page, admin, *panels, **options):
    admin.apply_dashboards([Dashboard("Mine", panels, **options)])
    visit(page, "dashboards/Mine")


def titles(admin):
    return [each.title for each in admin.describe_dashboard("Mine").panels]


def test_the_overview_needs_no_setup_for_nginx_python_and_otlp(page):
    visit(page, "dashboards/Overview")
    expect(panel(page, "Lines by service").locator(".panel-legend a")).to_have_count(4)
    expect(
        link(panel(page, "Failed requests and other errors by service"), "python 4")
    ).to_be_visible()
    expect(panel(page, "New problems")).to_contain_text("Connection <*> was refused")
    expect(link(panel(page, "Firing alerts"), "refusals")).to_be_visible()
    routes = panel(page, "Slowest routes")
    for route, duration in (
        ("/reports/<*>", "2.5 s"),
        ("/search/<*>", "703 ms"),
        ("/pay/<*>", "1.25 s"),
    ):
        expect(routes.get_by_role("row").filter(has_text=route)).to_contain_text(duration)
    expect(routes.get_by_role("row").filter(has_text="/cart")).to_contain_text("4 ms")
    expect(routes.get_by_role("table")).to_have_count(1)
    expect(page.locator(".panel .notice")).to_contain_text("Every pattern is new")
    link(routes, "/reports/<*>").click()
    expect(heading(page, "4 hits")).to_be_visible()


def test_the_overview_explains_what_its_panels_need(page):
    visit(page, "dashboards/Overview", q="service=untimed")
    expect(panel(page, "Slowest routes")).to_contain_text("Add $request_time")
    expect(link(panel(page, "Slowest routes"), "/about")).to_be_visible()
    expect(panel(page, "Failed requests and other errors by service")).to_contain_text(
        "No line in this time range matches"
    )
    visit(page, "dashboards/Overview", q="refused")
    expect(panel(page, "Slowest routes")).to_contain_text("This panel needs an access log")
    visit(page, "dashboards/Overview", q="a) OR (b")
    expect(page.get_by_role("alert")).to_contain_text("this parenthesis was not opened")


def test_the_overview_can_be_copied_and_the_copy_deleted(page, admin):
    visit(page, "dashboards/Overview", since="6h")
    dialog = open_dialog(page, "Copy")
    field(dialog, "Name of the copy").fill("Mine")
    submit(dialog, "Create")
    overview, mine = admin.list_dashboards()
    assert (mine.panels, mine.since) == (overview.panels, "6h")
    button(page, "Edit").click()
    submit(open_dialog(page, "Delete"), "Delete", confirm="Mine")
    expect(heading(page, "1 dashboard")).to_be_visible()


def test_every_kind_of_result_can_be_added(page, admin):
    views = [{}, {"tab": "patterns"}, {"tab": "chart", "by": "service"}]
    views += [views[-1] | {"as": "table"}, {"tab": "chart", "as": "table"}]
    for view in views:
        visit(page, "logs", q="level>=error", **view)
        dialog = open_dialog(page, "Add to dashboard")
        if not view:
            field(dialog, "Name of the dashboard").fill("Mine")
        submit(dialog, "Add")
    kinds = [each.kind for each in admin.describe_dashboard("Mine").panels]
    assert kinds == ["lines", "patterns", "graph", "table", "number"]
    assert titles(admin)[2] == "Lines by service: level>=error"
    visit(page, "dashboards/Mine")
    expect(link(page, "8 lines")).to_be_visible()
    expect(lines(page)).to_have_count(8)
    lines(page).first.click()
    expect(button(page, "Surrounding lines")).to_be_visible()


def test_the_filter_is_in_the_address_and_in_the_links_to_lines(page, admin):
    query = 'extract=<"took <ms> ms"> ms>701 OR status=502'
    graph = DashboardPanel("Graph", "graph", "logs", query)
    show(page, admin, number("Slow", query), graph, filter="service=untimed")
    expect(link(page, "0 lines")).to_be_visible()
    field(page, "Filter").fill("")
    button(page, "Refresh").click()
    expect(link(page, "6 lines")).to_be_visible()
    field(page, "Filter").fill("service=python OR service=otel")
    field(page, "Filter").press("Enter")
    field(page, "Time range").select_option("6h")
    page.reload()
    expect(field(page, "Time range")).to_have_value("6h")
    link(page, "2 lines").click()
    expect(heading(page, "2 hits")).to_be_visible()
    assert "until=" in page.url


def test_a_click_on_a_bar_leads_to_its_lines(page, admin):
    show(page, admin, DashboardPanel("Graph", "graph", "logs", group_by="service"))
    # The lines are in the middle of a range whose bars are several days wide.
    ends = {"since": time.time() - 300 * 86_400, "until": time.time() + 300 * 86_400}
    times = {
        name: time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at)) for name, at in ends.items()
    }
    visit(page, "dashboards/Mine", q="refused", **times)
    plot = page.locator(".u-over")
    box = plot.bounding_box()
    for left in range(int(box["width"] / 2) - 30, int(box["width"] / 2) + 30, 4):
        plot.hover(position={"x": left, "y": box["height"] - 10})
        if page.locator(".chart-tip .picked").count():
            break
    page.mouse.down()
    page.mouse.up()
    expect(heading(page, "4 hits")).to_be_visible()
    expect(field(page, "Query")).to_have_value(re.compile("refused service=+python"))


def test_panels_are_moved_renamed_and_removed_by_keyboard(page, admin):
    show(page, admin, number("A", "a"), number("B", "b"), number("C", "c"))
    shown = page.locator(".panel h2")
    button(page, "Edit").press("Enter")
    button(page, "Move A down").press("Enter")
    expect(shown).to_have_text(["B", "A", "C"])
    page.keyboard.press("Enter")
    expect(shown).to_have_text(["B", "C", "A"])
    button(page, "Rename C").press("Enter")
    field(page, "Title").fill("D")
    page.keyboard.press("Enter")
    expect(button(page, "Done")).to_be_focused()
    button(page, "Remove B").press("Enter")
    button(page, "Remove").press("Enter")
    expect(shown).to_have_text(["D", "A"])
    assert titles(admin) == ["D", "A"]
    link(page, "Open D as a search").press("Enter")
    expect(field(page, "Query")).to_have_value("c")


def test_an_edit_keeps_the_panel_that_a_colleague_adds_at_the_same_time(page, admin):
    show(page, admin, number("A"), number("B"))

    def overtake(route):
        admin.apply_dashboards([Dashboard("Mine", [number("Theirs"), number("A"), number("B")])])
        route.continue_()

    page.route("**/ApplyDashboards", overtake, times=1)
    button(page, "Edit").click()
    submit(open_dialog(page, "Remove A"), "Remove")
    assert titles(admin) == ["Theirs", "B"]


def test_a_panel_is_marked_by_its_failure_and_never_shows_a_false_zero(page, admin, problems):
    def fail_partition(route):
        if b"unreachable" not in route.request.post_data_buffer:
            return route.continue_()
        failure = {"topic": "logs", "message": "the partition has no leader"}
        progress = {"failures": [failure], "supports_statistics": True, "partitions_total": 1}
        return respond(route, pb.SearchResponse(progress=progress))

    page.route(SEARCH, fail_partition)
    graph = DashboardPanel("Graph", "graph", "logs", "unreachable")
    gone = DashboardPanel("Gone", "number", "gone")
    show(page, admin, number("Down", "unreachable"), graph, gone, number("Fine", "refused"))
    expect(link(panel(page, "Down"), "Unknown lines")).to_be_visible()
    warning = page.get_by_role("status").filter(has_text="These figures are incomplete")
    expect(warning).to_contain_text("This concerns “Down” and “Graph”.")
    expect(warning.locator("code")).to_have_text("logs:0")
    expect(button(page, "See the warning")).to_have_count(2)
    button(panel(page, "Down"), "See the warning").click()
    expect(page.locator(":focus")).to_contain_text("These figures are incomplete")
    expect(panel(page, "Graph")).to_contain_text("The result is unknown")
    expect(panel(page, "Gone").get_by_role("alert")).to_contain_text("gone")
    expect(link(panel(page, "Fine"), "4 lines")).to_be_visible()
    assert problems() == []


def test_a_shared_error_returns_to_the_last_panel_that_has_it(page, admin):
    show(page, admin, *(DashboardPanel(title, "number", "gone") for title in "AB"))
    expect(page.get_by_role("alert")).to_contain_text(["This concerns “A” and “B”."])
    expect(button(page, "See the error")).to_have_count(2)
    expect(page.get_by_role("alert")).to_have_count(1)
    button(page, "Edit").click()
    submit(open_dialog(page, "Remove A"), "Remove")
    expect(panel(page, "B").get_by_role("alert")).to_contain_text("gone")
    expect(button(page, "See the error")).to_have_count(0)


def test_the_overview_names_a_policy_once_for_all_panels(page, admin):
    admin.create_policy(Policy("health", "logs", where="path=/health", drop=True))
    visit(page, "dashboards/Overview")
    note = page.get_by_role("note").filter(has_text="Lines may be missing")
    expect(note).to_contain_text(["(4 panels)"])
    expect(note.locator("summary code")).to_have_text("health")
    note.locator("summary").click()
    expect(note.get_by_text("“Lines by service”, “New problems”")).to_be_visible()


def test_panels_without_topics_say_once_how_to_send_lines(page, admin):
    show(page, admin, *(DashboardPanel(title, "number", "@logs") for title in "AB"))
    progress = {"supports_statistics": True, "partitions_total": 0}
    page.route(SEARCH, lambda route: respond(route, pb.SearchResponse(progress=progress)))
    page.reload()
    expect(page.get_by_text("There is no topic to search.")).to_have_count(2)
    expect(page.get_by_text("Send lines with")).to_have_count(1)


def test_a_panel_of_lines_says_that_there_are_more(page, admin):
    few = DashboardPanel("Few", "lines", "logs", "refused")
    show(page, admin, DashboardPanel("All", "lines", "logs"), few)
    expect(lines(page)).to_have_count(14)
    expect(panel(page, "Few").locator(".remark")).to_have_count(0)
    link(panel(page, "All"), "Count and show all lines").click()
    expect(heading(page, "20 hits")).to_be_visible()


@pytest.mark.parametrize("kind", ["graph", "table"])
def test_a_panel_says_that_it_omits_groups(page, admin, kind):
    show(page, admin, DashboardPanel("Services", kind, "logs", group_by=["service"], top=2))
    expect(panel(page, "Services").locator(".remark")).to_contain_text(re.compile("2 .*of .*3"))


def test_the_period_for_new_patterns_can_have_several_units(page, admin):
    show(page, admin, DashboardPanel("New", "patterns", "logs", new_since="1h30m"), since="1d")
    expect(panel(page, "New")).to_contain_text(re.compile(r"within the last (1 ?h 30|1\.5|90)"))


def test_the_titles_appear_before_any_search_has_responded(page, admin):
    held = []
    page.route(SEARCH, lambda route: held.append(route))
    show(page, admin, number("A"), number("B"))
    expect(page.locator(".panel h2")).to_have_text(["A", "B"])
    page.unroute_all(behavior="ignoreErrors")


def test_a_refresh_runs_two_searches_at_a_time_and_pauses_in_a_hidden_tab(page, admin):
    page.clock.install()
    show(page, admin, *(number(f"P{at}", f"refused NOT x{at}") for at in range(5)))
    expect(link(page, "4 lines")).to_have_count(5)
    expect(button(page, "Refresh")).to_have_attribute("aria-busy", "false")
    requests, held = [], []

    def hold_panels(route):
        requests.append(route)
        if b"refused" in route.request.post_data_buffer:
            held.append(route)
        else:
            route.continue_()

    page.route(SEARCH, hold_panels)
    page.evaluate(HIDE, True)
    page.clock.fast_forward("20:00")
    page.wait_for_timeout(500)
    assert requests == []
    with page.expect_request(lambda request: b"x1" in (request.post_data_buffer or b"")):
        page.evaluate(HIDE, False)
    page.wait_for_timeout(500)
    assert len(held) == 2
    with page.expect_request(lambda request: b"x2" in (request.post_data_buffer or b"")):
        held[0].continue_()
    page.unroute_all(behavior="ignoreErrors")
