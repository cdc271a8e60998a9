"""The console shows, counts and filters lines as the broker interprets them."""

import json
import time

import pytest
from playwright.sync_api import expect

from millstream import Producer, search
from millstream.testing import Cluster
from tests.console.pages import button, heading, lines, link, messages, numbered, open_dialog, visit

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def cluster():
    with Cluster(console_enable=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def send(cluster):
    def send_lines(topic, values, timestamp_ms=None):
        for value in values:
            text = value if isinstance(value, str) else json.dumps(value)
            producer.send(topic, text, timestamp_ms=timestamp_ms)
        producer.flush()

    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        yield send_lines


def test_a_cluster_without_log_topics_explains_how_to_send_a_line(page):
    visit(page, "logs", topics="@logs")
    expect(page.get_by_text("There are no logs yet")).to_be_visible()


@pytest.mark.parametrize("repeats", [1, 50], ids=["counted by the page", "counted by the broker"])
def test_each_entry_of_the_legend_finds_as_many_lines_as_it_counts(page, send, repeats):
    errors = [{"level": "SECURITY", "severity_number": 18}, {"level": 50}, {"level": "error"}]
    send(f"levels-{repeats}", [*errors, {"level": "odd"}, "no level", "level=warn"] * repeats)
    visit(page, "logs", topics=f"levels-{repeats}")
    for name, count in {"error": 3 * repeats, "other": 2 * repeats}.items():
        button(page, f"{name} {count}").click()
        expect(heading(page, f"{count} hits")).to_be_visible()
        page.go_back()


def test_show_only_this_finds_exactly_the_lines_with_the_value(page, send):
    wanted = {"took": 4.5e-05, "ratio": 1.0, "id": 2**63 + 1, "path": "/a*", "dir": 'C:\\n "x"'}
    other = {"took": 4.6e-05, "ratio": 1.5, "id": 2**63, "path": "/ab", "dir": "C:"}
    send("values", [{"message": "line 1", **wanted}, {"message": "line 2", **other}])
    visit(page, "logs", topics="values", open="values:0:0")
    for name in wanted:
        expect(lines(page)).to_have_count(2)
        button(page, f"Show only this {name}").click()
        expect(messages(page)).to_have_text(numbered(1))
        page.go_back()


def test_a_field_that_no_line_has_is_reported_even_with_hits(page, send):
    send("fields", [{"message": "line 1", "customer": "ada"}])
    visit(page, "logs", topics="fields", q="custmer!=ada")
    expect(lines(page)).to_have_count(1)
    expect(page.locator(".notice").filter(has_text="custmer")).to_contain_text("customer")


def test_lines_of_one_millisecond_are_sorted_by_their_own_times(page, send):
    values = [
        {"time": f"2020-09-13T12:26:40.000{number}00Z", "message": f"line {number}"}
        for number in (2, 3, 1)
    ]
    send("close", values, 1_600_000_000_000)
    visit(page, "logs", topics="close", since="all")
    expect(messages(page)).to_have_text(numbered(3, 2, 1))


def test_lines_from_the_future_do_not_hide_the_newest(page, send):
    send("clocks", ["line 9"] * 450, int(time.time() + 86_400) * 1000)
    send("clocks", ["line 1"])
    visit(page, "logs", topics="clocks", live="1")
    expect(messages(page)).to_have_text(numbered(9, 9, 9, 9, 9, 1))
    send("clocks", ["line 2"])
    expect(messages(page)).to_have_text(numbered(2, 9, 9, 9, 9, 9, 1))
    visit(page, "logs", topics="clocks")
    expect(messages(page)).to_have_text(numbered(9, 9, 9, 9, 9, 2, 1))
    expect(heading(page, "2 hits")).to_be_visible()
    expect(page.locator(".fields-scope")).to_contain_text("in 2 lines")
    expect(page.get_by_text("the counts leave them all out")).to_be_visible()
    link(page, "Show all future lines").click()
    expect(heading(page, "450 hits")).to_be_visible()


@pytest.mark.parametrize(("ahead_s", "count"), [(50, 250), (86_400, 5)], ids=["fast", "few"])
def test_lines_of_a_fast_clock_and_a_few_future_lines_are_counted(page, send, ahead_s, count):
    topic = f"ahead-{ahead_s}"
    send(topic, ["line 1"] * 250)
    send(topic, ["line 9"] * count, int(time.time() + ahead_s) * 1000)
    visit(page, "logs", topics=topic)
    expect(heading(page, f"{250 + count} hits")).to_be_visible()
    expect(page.locator(".fields-scope")).to_contain_text(f"in {250 + count} lines")
    expect(link(page, "Show all future lines")).to_have_count(0)


def test_colour_codes_and_wrappers_are_not_shown(page, send):
    docker = {"log": "\x1b[1mline 2\x1b[0m\n", "stream": "stdout", "time": "2026-01-01T00:00:00Z"}
    send("dressed", ["\x1b[31mline\x1b[0m 1\r\n", docker])
    visit(page, "logs", topics="dressed")
    expect(messages(page)).to_have_text(numbered(2, 1))


def test_every_example_of_the_syntax_dialog_finds_a_line(page, cluster, send):
    line = {
        "service": "shop",
        "level": "error",
        "message": "order 7: timeout, connection reset, took 900 ms",
        "path": "/orders/7",
        "status": 502,
        "exception": "OSError",
        "paid_at": "2026-01-31T11:30:00-01:00",
        "items": [{"sku": "tea", "size": "S"}],
    }
    send("examples", [line, {"service": "mail", "user": "ann", "message": "Order 7 failed"}])
    visit(page, "logs", topics="examples")
    queries = open_dialog(page, "Query syntax").locator("dt").all_text_contents()
    assert queries
    for query in queries:
        assert list(search("examples", query, bootstrap_servers=cluster.bootstrap_servers)), query
