"""The console's page for searching and following logs, in a browser."""

import json
import re
import time

import pytest
from playwright.sync_api import expect

from millstream import Admin, NewTopic, Producer
from millstream.testing import Cluster
from tests.console.pages import (
    button,
    copied,
    definition,
    field,
    heading,
    lines,
    messages,
    numbered,
    open_dialog,
    run_copied_command,
    search,
    steps,
    submit,
    visit,
)

SEARCH = "**/millstream.v1.SearchService/Search"
BULK_LINES = 650
TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
TRACEBACK = 'Traceback (most recent call last):\n  File "pay.py", line 7\nTimeoutError: no response'
# From the oldest to the newest.
STORY = [
    ("shop", "INFO", "cart opened", {"user": "ada"}),
    ("shop", "INFO", "checkout started", {"user": "bob", "trace_id": TRACE}),
    ("payments", "WARNING", "bank is slow", {"trace_id": TRACE}),
    ("payments", "ERROR", "charge timed out", {"trace_id": TRACE, "exception": TRACEBACK}),
    ("shop", "ERROR", "checkout failed", {"user": "bob", "trace_id": TRACE}),
    ("shop", "INFO", "cart closed", {"user": "ada", "http": {"status": 200}}),
]
MARKUP = '<img src=x onerror="document.title=1"><script>document.title=1</script>'
CONTROLS = "\x1b]0;title\u202egnp.exe"
CONTROLS_SHOWN = r"\x1b]0;title\u202egnp.exe"


def starting(*texts):
    return [re.compile(f"^{text}") for text in texts]


NEWEST_FIRST = starting(*(message for _, _, message, _ in reversed(STORY)))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=3, console_enable=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def producer(cluster):
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        yield producer


@pytest.fixture(scope="module", autouse=True)
def _logs(cluster, producer):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        single = ("logs.shop", "logs.payments", "odd", "live", "refunds")
        admin.create_topics([NewTopic("bulk", 3), *(NewTopic(name, 1) for name in single)])
    start_ms = int(time.time() - 15 * 60) * 1000
    for index, (service, level, message, more) in enumerate(STORY):
        value = json.dumps({"service": service, "level": level, "message": message, **more})
        time_ms = start_ms + index * 100
        producer.send(f"logs.{service}", value, f"order-{index}", {"region": "eu"}, 0, time_ms)
    for number in range(BULK_LINES):
        # Seven lines share each timestamp, so that pages end between lines of the same time.
        time_ms = start_ms + number // 7 * 7_000
        producer.send("bulk", f"line {number}", partition=number % 3, timestamp_ms=time_ms)
    text = MARKUP + CONTROLS
    producer.send("odd", json.dumps({"message": text, "service": text, text: "name"}))
    producer.send("odd", text.encode() + b"\xff\xfe", text.encode() + b"\xff", {text: text})
    producer.flush()


def open_story(page, **parameters):
    visit(page, "logs", topics="logs.*", **parameters)


def expand(page, message):
    line = lines(page).filter(has_text=message)
    line.click()
    expect(line).to_have_attribute("aria-expanded", "true")


@pytest.mark.full
def test_the_first_page_shows_the_lines_of_the_log_topics(page):
    page.goto("/")
    expect(lines(page).first).to_be_visible()
    expect(page.get_by_role("region", name="Results")).to_contain_text("of the log topics")
    search(page, "checkout")
    expect(messages(page)).to_have_text(starting("checkout failed", "checkout started"))


def test_a_query_narrows_the_lines_and_back_restores_them_newest_first(page):
    open_story(page)
    expect(messages(page)).to_have_text(NEWEST_FIRST)
    search(page, 'level>=warning "timed out"')
    expect(messages(page)).to_have_text(starting("charge timed out"))
    expect(lines(page).get_by_role("mark").first).to_have_text("timed out")
    page.go_back()
    expect(messages(page)).to_have_text(NEWEST_FIRST)
    expect(field(page, "Query")).to_have_value("")


@pytest.mark.full
def test_a_syntax_error_is_explained_and_a_query_without_hits_can_be_cleared(page):
    open_story(page)
    search(page, "level>=error (cart")
    expect(page.get_by_role("alert")).to_contain_text(re.compile(r"parenthes|\)|\("))
    expect(field(page, "Query")).to_have_attribute("aria-invalid", "true")
    search(page, "unheard")
    expect(heading(page, "No lines match")).to_be_visible()
    expect(page.get_by_role("alert")).to_have_count(0)
    button(page, "Clear the query").click()
    expect(messages(page)).to_have_text(NEWEST_FIRST)


@pytest.mark.full
def test_topics_fields_and_values_are_completed(page):
    visit(page, "logs", topics="logs.payments")
    expect(lines(page)).to_have_count(2)
    field(page, "Topics").fill("logs.s")
    page.get_by_role("option", name="logs.shop").click()
    field(page, "Topics").press("Enter")
    expect(lines(page)).to_have_count(4)

    query = field(page, "Query")
    options = page.get_by_role("listbox").get_by_role("option")
    query.press_sequentially("use")
    expect(options).to_have_text(starting("user="))
    query.press("ArrowDown")
    query.press("Enter")
    expect(options).to_have_text(["ada2", "bob2"])
    options.first.click()
    expect(query).to_have_value("user=ada")
    query.press("Enter")
    expect(messages(page)).to_have_text(starting("cart closed", "cart opened"))


@pytest.mark.full
def test_the_histogram_counts_hits_by_level(page):
    open_story(page)
    histogram = page.get_by_role("region", name="Hits over time")
    expect(heading(histogram, "6 hits")).to_be_visible()
    button(histogram, "error 2").click()
    expect(messages(page)).to_have_text(starting("checkout failed", "charge timed out"))


@pytest.mark.full
def test_dragging_across_the_histogram_narrows_the_time_range(page):
    visit(page, "logs", topics="bulk", since="all")
    histogram = page.get_by_role("region", name="Hits over time")
    expect(heading(histogram, f"{BULK_LINES} hits")).to_be_visible()
    box = histogram.get_by_role("img").bounding_box()
    middle = box["y"] + box["height"] / 2
    page.mouse.move(box["x"] + box["width"] * 0.1, middle)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * 0.25, middle, steps=4)
    page.mouse.up()
    expect(page).to_have_url(re.compile(r"since=\d{4}-.*until=\d{4}-"))
    title = histogram.get_by_role("heading")
    expect(title).to_have_text(re.compile(rf"^(?!{BULK_LINES})\d+ hits"))
    hits, newest = int(title.inner_text().split()[0]), int(messages(page).first.inner_text()[5:])
    assert 7 < hits < newest < BULK_LINES - 7


@pytest.mark.full
def test_scrolling_loads_every_line_once(page):
    visit(page, "logs", topics="bulk")
    expect(page.get_by_text("The newest 200 hits are loaded.")).to_be_visible()
    seen = {}
    while len(seen) < BULK_LINES:
        shown = messages(page).evaluate_all(
            "(all) => all.map((one) => [one.closest('li').dataset.index, one.textContent])"
        )
        seen |= {int(index): int(text.removeprefix("line ")) for index, text in shown}
        page.locator(f'li[data-index="{max(seen)}"]').evaluate("(one) => one.scrollIntoView()")
        following = min(max(seen) + 1, BULK_LINES - 1)
        expect(page.locator(f'li[data-index="{following}"]')).to_be_attached()
    expect(page.get_by_text("There are no older hits")).to_be_visible()
    numbers = [seen[index] for index in range(len(seen))]
    assert sorted(numbers) == list(range(BULK_LINES))
    assert numbers == sorted(numbers, key=lambda number: -(number // 7))


def test_a_live_tail_adds_matching_lines_until_it_is_paused(page, producer):
    producer.send_and_wait("live", "line 0")
    visit(page, "logs", topics="live", q="line")
    expect(messages(page)).to_have_text(numbered(0))
    button(page, "Live").click()
    expect(page.get_by_text("Following live.")).to_be_visible()
    for value in ("line 1", "noise", "line 2"):
        producer.send_and_wait("live", value)
    expect(messages(page)).to_have_text(numbered(2, 1, 0))
    expect(heading(page, "3 hits")).to_be_visible()

    with page.expect_event("requestfailed", lambda request: request.url.endswith("/Search")):
        button(page, "Pause").click()
    producer.send_and_wait("live", "line 3")
    expect(messages(page)).to_have_text(numbered(2, 1, 0))
    button(page, "Live").click()
    expect(messages(page)).to_have_text(numbered(3, 2, 1, 0))


@pytest.mark.full
def test_an_expanded_line_shows_its_fields_key_headers_and_traceback(page):
    open_story(page)
    expand(page, "charge timed out")
    expected = {
        "service": "payments",
        "trace_id": TRACE,
        "@topic": "logs.payments",
        "offset": "1",
        "key": "order-3",
        "headers.region": "eu",
    }
    for name, value in expected.items():
        expect(definition(page, name)).to_have_text(value)
    assert page.locator("h3:text-is('Traceback') + pre").inner_text() == TRACEBACK


@pytest.mark.full
def test_a_value_is_shown_as_json_text_and_hex(page):
    open_story(page)
    expand(page, "cart closed")
    expect(definition(page, "http.status")).to_have_text("200")
    value = page.locator("pre")
    button(page, "Text").click()
    text = value.inner_text()
    assert json.loads(text)["message"] == "cart closed"
    button(page, "JSON").click()
    assert value.inner_text() == json.dumps(json.loads(text), indent=2)
    button(page, "Hex").click()
    expect(value).to_contain_text(f"00000000 {text.encode()[:16].hex(' ')}")


@pytest.mark.full
def test_a_value_of_a_line_can_be_required_or_excluded(page):
    open_story(page)
    expand(page, "checkout failed")
    button(page, "Show only this service").click()
    expect(lines(page)).to_have_count(4)
    expand(page, "checkout failed")
    button(page, "Hide this user").click()
    expect(field(page, "Query")).to_have_value("service=shop user!=bob")
    expect(messages(page)).to_have_text(starting("cart closed", "cart opened"))


@pytest.mark.full
def test_surrounding_lines_are_the_neighbours_in_the_partition(page):
    visit(page, "logs", topics="bulk", q='"line 300"')
    expand(page, "line 300")
    dialog = open_dialog(page, "Surrounding lines")
    expect(messages(dialog)).to_have_text(numbered(*range(225, 376, 3)))
    expect(dialog.locator("[aria-current=true]")).to_contain_text("line 300")
    expect(dialog.locator("[aria-current=true]")).to_be_in_viewport()
    button(dialog, "Earlier lines").click()
    expect(messages(dialog)).to_have_text(numbered(*range(150, 376, 3)))


@pytest.mark.full
def test_the_whole_trace_has_the_lines_of_all_services(page):
    visit(page, "logs", topics="logs.shop")
    expand(page, "checkout failed")
    dialog = open_dialog(page, "Whole trace")
    expect(steps(dialog).locator(".text")).to_have_text(NEWEST_FIRST[1:-1][::-1])
    expect(dialog).to_contain_text("4 lines from 2 services within 300 ms")
    page.keyboard.press("Escape")
    expect(dialog).to_have_count(0)
    expect(page).not_to_have_url(re.compile("trace="))


@pytest.mark.full
def test_the_whole_request_covers_the_retention_and_ids_outside_of_fields(page, producer):
    request_id, now_ms = "5b2d4816a7f3c9e0", int(time.time() * 1000)
    line = {"message": "refund sent", "request_id": request_id, "trace_id": "9"}
    producer.send(
        "refunds", f"refund queued for {request_id}", timestamp_ms=now_ms - 3 * 86_400_000
    )
    producer.send("refunds", json.dumps(line), timestamp_ms=now_ms - 2 * 86_400_000)
    producer.flush()
    visit(page, "logs", topics="refunds", since="7d")
    expand(page, "refund sent")
    dialog = open_dialog(page, "Whole request")
    expect(steps(dialog).locator(".text")).to_have_text(starting("refund queued", "refund sent"))
    expect(dialog).to_contain_text("over the whole retention")


@pytest.mark.full
def test_the_whole_request_lasts_as_long_as_its_access_line_says(page, producer):
    second_ms = (int(time.time()) - 4 * 86_400) * 1000
    access = '[31/Jan/2026:12:00:00 +0000] "GET /slow HTTP/1.1" 200 9 "-" "curl"'
    producer.send("refunds", f"{access} request_id=r9 request_time=1.693", timestamp_ms=second_ms)
    producer.send("refunds", "waited requestId=r9", timestamp_ms=second_ms + 244)
    producer.flush()
    visit(page, "logs", topics="refunds", since="7d", q="request_id=r9")
    expand(page, "GET /slow")
    expect(definition(page, "request_time")).to_have_text("1.693")
    dialog = open_dialog(page, "Whole request")
    expect(dialog).to_contain_text("2 lines from 1 topic within 1.69 s")
    expect(dialog.locator(".notice")).to_have_text(starting("This id is short"))
    expect(steps(dialog).locator(".text")).to_have_text(starting("waited", "GET /slow"))


@pytest.mark.full
def test_a_link_finds_a_request_far_from_its_time(page, producer):
    old_ms = int(time.time() * 1000) - 30 * 86_400_000
    for _ in range(1001):
        producer.send("refunds", "request_id=endless", timestamp_ms=old_ms)
    producer.flush()
    visit(page, "logs", topics="logs.shop", trace="endless", at=old_ms + 86_400_000)
    expect(page.get_by_role("dialog", name="Request endless")).to_contain_text("1,001 lines")


@pytest.mark.full
def test_a_search_can_be_stopped_and_continued(page):
    held = []
    page.route(SEARCH, lambda route: held.append(route))
    with page.expect_request(SEARCH):
        open_story(page)
    expect(page.get_by_role("progressbar")).to_be_visible()
    with page.expect_event("requestfailed", lambda request: request.url.endswith("/Search")):
        button(page, "Stop").click()
    expect(heading(page, "The search was stopped before its first hit")).to_be_visible()
    page.unroute(SEARCH)
    button(page, "Continue").click()
    expect(messages(page)).to_have_text(NEWEST_FIRST)


def download(page):
    dialog = open_dialog(page, "Download")
    with page.expect_download() as saved:
        submit(dialog, "Download")
    return [json.loads(line) for line in saved.value.path().read_text().splitlines()]


@pytest.mark.full
def test_a_download_has_all_hits_and_not_only_the_loaded_ones(page):
    visit(page, "logs", topics="bulk")
    numbers = [int(record["value"].removeprefix("line ")) for record in download(page)]
    assert sorted(numbers) == list(range(BULK_LINES))
    assert numbers == sorted(numbers, key=lambda number: number // 7)


@pytest.mark.full
def test_the_copied_command_prints_the_same_records_as_the_download(page):
    open_story(page, q='level>=error NOT "it\'s $HOME"')
    records = download(page)
    assert [one["value"]["message"] for one in records] == ["charge timed out", "checkout failed"]
    assert run_copied_command(page) == records


@pytest.mark.full
def test_a_reload_and_a_copied_link_restore_the_search_and_the_open_line(page):
    def expect_restored(tab):
        expect(field(tab, "Topics")).to_have_value("logs.*")
        expect(field(tab, "Query")).to_have_value("(user=bob)")
        expect(messages(tab)).to_have_text(starting("checkout failed", "checkout started"))
        expect(definition(tab, "key")).to_have_text("order-1")

    open_story(page)
    field(page, "Time range").select_option(label="Last 6 hours")
    search(page, "(user=bob)")
    expect(lines(page)).to_have_count(2)
    expand(page, "checkout started")
    page.reload()
    expect_restored(page)
    expect(field(page, "Time range")).to_have_value("6h")
    address = copied(page, "Copy link")
    assert "until=" in address
    tab = page.context.new_page()
    tab.goto(address)
    expect_restored(tab)


@pytest.mark.full
def test_logs_can_be_searched_and_read_with_the_keyboard_alone(page):
    open_story(page)
    expect(lines(page)).to_have_count(6)
    press = page.keyboard.press
    press("/")
    page.keyboard.type("cart")
    press("Enter")
    expect(lines(page)).to_have_count(2)
    for key in ("Escape", "j", "j"):
        press(key)
    expect(lines(page).last).to_be_focused()
    press("Enter")
    expect(definition(page, "message")).to_have_text("cart opened")
    press("k")
    expect(lines(page).first).to_be_focused()
    press("?")
    expect(page.get_by_role("dialog", name="Keyboard shortcuts")).to_be_visible()
    press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(lines(page).first).to_be_focused()
    press("l")
    expect(button(page, "Pause")).to_be_visible()
    press("4")
    expect(heading(page, "Topics")).to_be_visible()


def test_markup_control_characters_and_invalid_utf8_in_records_are_shown_as_text(page):
    def expect_only_text():
        expect(page.get_by_role("main").locator("img, script")).to_have_count(0)
        assert not re.search("[\x1b\u202e]", page.locator("body").text_content())

    shown = MARKUP + CONTROLS_SHOWN
    visit(page, "logs", topics="odd")
    expect(messages(page)).to_contain_text([f"{shown}\ufffd\ufffd", shown])
    lines(page).first.click()
    key = (MARKUP + CONTROLS).encode() + b"\xff"
    expect(definition(page, "key")).to_have_text(key.hex(" "))
    expect(page.get_by_role("term").last).to_have_text(f"headers.{shown}")
    expect(page.get_by_role("definition").last).to_have_text(shown)
    expect_only_text()
    lines(page).last.click()
    expect(page.get_by_role("term").nth(2)).to_have_text(shown)
    for view in ("JSON", "Text", "Hex", "Fields"):
        button(page, view).click()
        expect_only_text()
    button(page, f"Show only this {shown}").click()
    expect(lines(page)).to_have_count(1)
    expect_only_text()
