"""A user finds the lines that fill the disk, drops them, and masks secrets."""

import json
import re
import shlex
import time

import pytest
from playwright.sync_api import expect

from millstream import Admin, Parser, Policy, Producer
from millstream.testing import Cluster
from tests.console.pages import (
    PHONE,
    button,
    cells,
    copied,
    definition,
    field,
    heading,
    link,
    messages,
    open_dialog,
    rows,
    submit,
    visit,
)

HOUR_MS = 3_600_000
DROP = "Drop lines like this"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(console_enable=True) as cluster:
        yield cluster


def send(cluster, topic, lines, hours_ago=0.0):
    timestamp_ms = round(time.time() * 1000 - hours_ago * HOUR_MS)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for line in lines:
            producer.send(topic, line, partition=0, timestamp_ms=timestamp_ms)


def logged(message, service="shop"):
    return json.dumps({"level": "INFO", "service": service, "message": message})


@pytest.mark.full
def test_a_new_mask_leads_to_the_stored_lines_that_still_have_secrets(page, cluster):
    send(cluster, "logs.mail", ["sent to ann@example.com", "queue is empty"])
    send(cluster, "logs.mail", ["sent to bob@example.com"], hours_ago=48)
    visit(page, "policies")
    dialog = open_dialog(page, "Create a policy")
    field(dialog, "Name").fill("secrets")
    field(dialog, "Topics").fill("logs.mail")
    field(dialog, "email").check()
    expect(field(dialog, "Preview")).to_contain_text(re.compile("1 of 2 lines.*sent to MASKED-"))
    submit(dialog, "Create the policy")

    command = shlex.split(copied(page, "Copy the command"))
    assert command[:2] + command[-2:] == ["millstream", "erase", "logs.mail", "secret=<email>"]
    link(dialog, "2 stored lines").click()
    expect(messages(page)).to_contain_text(["ann@example.com", "bob@example.com"])

    send(cluster, "logs.mail", ["sent to eve@example.com"])
    link(page, "Policies").click()
    row = rows(page, "policies").filter(has_text="secrets")
    expect(cells(row)).to_contain_text(["All lines in logs.mail", "email", "123 B"])
    submit(open_dialog(page, "Delete secrets"), "Delete the policy", confirm="secrets")
    expect(row).to_have_count(0)


@pytest.mark.full
def test_a_pattern_is_dropped_after_a_confirmation_and_searches_mention_it(page, cluster):
    probes = [logged(f"probe {number} is healthy") for number in range(9)]
    send(cluster, "logs.web", [*probes, logged("order placed")])
    visit(page, "logs", topics="logs.web", tab="patterns")
    button(rows(page, "patterns").filter(has_text="probe"), DROP).click()
    dialog = page.get_by_role("dialog")
    expect(field(dialog, "Condition")).to_have_value(re.compile("level.*@pattern.*service=shop"))
    expect(field(dialog, "Preview")).to_contain_text("dropped 9 of 10 lines")
    submit(dialog, "Create the policy", confirm="probe-is-healthy")

    send(cluster, "logs.web", [logged("probe 77 is healthy"), logged("order paid")])
    visit(page, "logs", topics="logs.web")
    expect(heading(page, "11 hits")).to_be_visible()
    note = page.get_by_role("note")
    expect(note).to_contain_text("Lines may be missing because of the policy probe-is-healthy.")
    note.locator("summary code").click()
    link(note, "Show the policies").click()

    dialog = open_dialog(page, "Edit probe-is-healthy")
    button(dialog, "Sample").click()
    field(dialog, "Percent to keep").fill("100")
    expect(dialog.get_by_role("alert")).to_contain_text("less than 100%")
    field(dialog, "Percent to keep").fill("70")
    expect(field(dialog, "Preview")).to_contain_text("dropped about 3 of 11 lines")
    submit(dialog, "Save the policy")
    expect(rows(page, "policies").filter(has_text="probe")).to_contain_text("Keep 70%")


def test_a_drop_of_errors_or_of_most_lines_of_one_topic_needs_a_confirmation(page, cluster):
    send(cluster, "logs.old.large", ["INFO paid"] * 8 + ["ERROR ping failed"], hours_ago=48)
    send(cluster, "logs.old.small", ["INFO ping"], hours_ago=48)
    visit(page, "policies")
    dialog = open_dialog(page, "Create a policy")
    button(dialog, "Drop").click()
    field(dialog, "Name").fill("old-pings")
    field(dialog, "Topics").fill("logs.old.*")
    field(dialog, "Condition").fill("ping")
    expect(field(dialog, "Preview")).to_contain_text(re.compile("all stored lines.*2 of 10 lines"))
    expect(dialog).to_contain_text("would drop most lines of logs.old.small: 1 of 1.")
    expect(dialog).to_contain_text("would drop 1 error line.")
    expect(button(dialog, "Create the policy")).to_be_disabled()
    field(dialog, "Condition").fill("ping NOT level>=error")
    field(dialog, "Topics").fill("logs.old.large")
    submit(dialog, "Create the policy")


def test_the_total_of_the_usage_page_includes_the_omitted_groups(page, cluster):
    lines = [logged("paid", f"s{number}") for number in range(101)]
    send(cluster, "usage-of-101", lines, hours_ago=1)
    visit(page, "usage", topics="usage-of-101")
    expect(definition(page, "Lines so far")).to_have_text("101")
    expect(
        page.get_by_text(re.compile(r"Only the 100 largest of \d+ groups are listed"))
    ).to_be_visible()


@pytest.mark.parametrize(
    ("route", "method"), [("usage", "GetUsage"), ("dashboards/Overview", "Search")]
)
def test_a_page_shows_the_progress_of_a_slow_search(page, route, method):
    page.route(f"**/{method}", lambda _: None)
    visit(page, route)
    expect(page.get_by_role("progressbar", name="Progress of the search").first).to_be_visible()


@pytest.mark.full
def test_usage_ranks_the_groups_and_leads_to_their_lines(page, cluster):
    cart, auth = logged("x" * 47, "cart"), logged("y" * 47, "auth")
    assert len(cart) == len(auth) == 98
    for hours_ago in (60, 36):
        send(cluster, "logs.usage", [cart] * 2 + [auth] * 2, hours_ago)
    send(cluster, "logs.usage", [cart] * 14 + [auth] * 2, hours_ago=1)
    visit(page, "usage", topics="logs.usage")
    expect(definition(page, "Bytes per day")).to_have_text("980 B")
    expect(rows(page, "usage")).to_contain_text(
        [re.compile("cart784 B8 lines75%.*×7"), re.compile("auth196 B2 lines25%.* B0%")]
    )
    button(rows(page, "usage").last, DROP).click()
    expect(field(page.get_by_role("dialog"), "Preview")).to_contain_text("dropped 2 of 16 lines")
    condition = field(page.get_by_role("dialog"), "Condition")
    expect(condition).to_have_value("service===auth NOT level>=warning")
    button(page, "Cancel").click()

    button(page, "Topic").click()
    expect(rows(page, "usage")).to_contain_text([re.compile("logs.usage.*100%")])
    button(page, "Pattern").click()
    rows(page, "usage").get_by_role("link", name="xxx").click()
    expect(heading(page, "18 hits")).to_be_visible()


@pytest.mark.full
def test_a_change_of_a_parser_shows_its_effect_on_a_policy_first(page, cluster):
    send(cluster, "logs.jobs", ["job ping done", "job mail done", "job bill done"])
    visit(page, "policies")
    dialog = open_dialog(page, "Create a policy")
    button(dialog, "Drop").click()
    field(dialog, "Name").fill("pings")
    field(dialog, "Topics").fill("logs.jobs")
    field(dialog, "Condition").fill("kind=ping")
    expect(field(dialog, "Preview")).to_contain_text("dropped 0 of 3 lines")
    submit(dialog, "Create the policy")

    link(page, "Parsers").click()
    dialog = open_dialog(page, "Create a parser")
    field(dialog, "Format").fill("job <kind> done")
    field(dialog, "Name").fill("jobs")
    field(dialog, "Topics").fill("logs.jobs")
    page.set_viewport_size(PHONE)
    expect(field(dialog, "Preview")).to_contain_text("3 of 3 lines")
    button(dialog, "Create the parser").click()
    expect(dialog.get_by_text("This change can alter")).to_be_in_viewport()
    expect(dialog).to_contain_text("The policy pings would newly apply to 1 of 3 recent lines.")
    submit(dialog, "Create the parser", confirm="jobs")

    dialog = open_dialog(page, "Delete jobs")
    expect(dialog).to_contain_text("The policy pings would no longer apply to 1 of 3 recent lines.")
    submit(dialog, "Delete the parser", confirm="jobs")
    expect(heading(page, "0 parsers")).to_be_visible()


def test_the_servers_risks_are_shown_for_stored_and_edited_policies(page, cluster):
    topic = "logs.tills"
    send(cluster, topic, ["203.0.113.7 17"])
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.apply_parsers([Parser("tills", topics=[topic], regex=r"^[\d.]+ (?P<order>\d+)")])
        admin.create_policy(Policy("printers", topic, where="printer", drop=True))
        admin.create_policy(Policy("buyers", topic, mask="email"))
    send(cluster, topic, ["ERROR printer is offline"])
    visit(page, "cluster")
    expect(field(page, "Health")).to_contain_text("printers has dropped 1 error line")
    visit(page, "policies")
    row = rows(page, "policies").filter(has_text="printers")
    expect(row).to_contain_text("has dropped 1 error line")
    dialog = open_dialog(page, "Edit buyers")
    field(dialog, "ip-address").check()
    field(dialog, "email").uncheck()
    expect(dialog).to_contain_text(re.compile("no longer mask: email.*break the parser tills"))
    submit(dialog, "Save the policy", confirm="buyers")


def test_an_edited_mask_is_saved_only_after_its_preview(page, cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_policy(Policy("payers", "logs.payers", mask="email"))
    page.route("**/TestPolicy", lambda route: None)  # The preview never arrives.
    visit(page, "policies")
    dialog = open_dialog(page, "Edit payers")
    field(dialog, "ip-address").check()
    field(dialog, "email").uncheck()
    expect(button(dialog, "Save the policy")).to_be_disabled()
