"""The Alerts page shows the state of rules, and manages rules and destinations."""

import json
import re
import time
from dataclasses import replace

import pytest
from playwright.sync_api import expect

from millstream import Admin, AlertDestination, AlertRule, Consumer, Producer
from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS
from tests.console.pages import (
    button,
    definition,
    field,
    heading,
    lines,
    link,
    open_dialog,
    rows,
    sign_in,
    submit,
    unfold_options,
)
from tests.fakes.webhook import Webhook
from tests.security.secured import acl, secured_cluster
from tests.waiting import wait_until

pytestmark = pytest.mark.full

TOPIC = "logs.shop"
MARKUP = "/<b>cart</b>"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {"console.enable": True, "alerts.interval.ms": 1000}
    with secured_cluster(tmp_path_factory.mktemp("keys"), 1, config) as secured:
        yield secured


@pytest.fixture(scope="module")
def webhook():
    with Webhook() as webhook:
        webhook.status = lambda body: 503 if body.get("rule") == "errors" else 200
        yield webhook


@pytest.fixture(scope="module")
def admin(secured, webhook):
    """Its rule ``errors`` fires for two paths, and cannot deliver its notifications."""
    secured.create_topic(TOPIC)
    client = {"bootstrap_servers": secured.addresses[0], "token": secured.admin_token}
    with Admin(**client) as admin, Producer(**client) as producer:
        for hours in (3, 6):
            line = json.dumps({"level": "warning", "message": "Slow", "ms": hours * 100})
            producer.send_and_wait(TOPIC, line, timestamp_ms=int(time.time() - hours * 3600) * 1000)
        rule = AlertRule(
            "errors",
            [TOPIC],
            "level>=error",
            above=0,
            window_ms=3_600_000,
            group_by=["path"],
            destinations=["team"],
        )
        admin.apply_alerts([rule], [AlertDestination("team", "webhook", webhook.url)])
        for path in ("/pay", MARKUP):
            producer.send(TOPIC, json.dumps({"level": "error", "message": "Failed", "path": path}))
        wait_until(lambda: len({sent.body["id"] for sent in webhook.requests}) > 1)
        yield admin


@pytest.fixture
def cluster(secured, admin):
    return secured.cluster


@pytest.fixture
def enter(page, secured):
    def enter(path, token=secured.admin_token):
        page.goto(f"/#/{path}")
        sign_in(page, token)

    return enter


def test_a_firing_rule_shows_its_groups_and_failed_deliveries_and_leads_to_its_lines(page, enter):
    enter("alerts")
    for text in ("Firing", f"path={MARKUP}", "the HTTP status is 503"):
        expect(rows(page, "rules").filter(has=link(page, "errors"))).to_contain_text(text)
    expect(page.get_by_role("img", name="need attention")).to_be_visible()
    link(page, "errors").click()
    expect(page.get_by_role("alert")).to_contain_text("the HTTP status is 503")
    link(rows(page, "groups"), f"path={MARKUP}").click()
    expect(lines(page)).to_have_text([re.compile(MARKUP)])


def test_the_history_links_to_a_sample_line(page, enter):
    enter("alerts?tab=history")
    link(rows(page, "events").filter(has_text="path=/pay"), "Sample 1").click()
    expect(lines(page)).to_have_text([re.compile("/pay")])
    expect(lines(page)).to_have_attribute("aria-expanded", "true")


def test_the_link_of_a_notification_opens_its_lines(page, enter, webhook):
    (sent, *_) = wait_until(
        lambda: [sent for sent in webhook.requests if sent.body.get("group") == {"path": MARKUP}]
    )
    enter(sent.body["link"].partition("/#/")[2])
    expect(lines(page)).to_have_text([re.compile(MARKUP)])


def test_a_chart_becomes_a_rule_after_a_test_against_the_past(page, enter, admin, webhook):
    enter(f"logs?topics={TOPIC}&q=Slow&tab=chart&stat=max(ms)&by=level")
    dialog = open_dialog(page, "Create an alert")
    button(dialog, "Test against the past").click()
    expect(dialog).to_contain_text(re.compile("would have fired 2 times.*highest value was 600"))
    field(dialog, "Above").fill("450.5")
    expect(dialog).not_to_contain_text("would have fired")
    button(dialog, "Test against the past").click()
    expect(rows(dialog, "firings")).to_have_count(1)
    expect(dialog).to_contain_text("Name: shop-slow-max-ms · Statistic: max(ms) · For each: level")
    expect(field(dialog, "Name")).to_be_hidden()
    field(dialog, "A new destination").check()
    field(dialog, "URL").fill(webhook.url)
    submit(dialog, "Create the rule")
    expect(definition(page, "Condition")).to_have_text(
        "max(ms) above 450.5 ms in 5 min, for each level"
    )
    rule = admin.describe_alert("shop-slow-max-ms").rule
    assert (list(rule.topics), rule.query, list(rule.destinations)) == ([TOPIC], "Slow", ["team"])
    assert (rule.for_ms, rule.keep_firing_ms, rule.remind_ms) == (60_000, 600_000, 0)
    link(page, "Open the search").click()
    expect(page).to_have_url(re.compile(r"#/logs\?.*since=5m"))


def test_a_rule_for_a_fall_is_tested_created_and_edited(page, enter, admin):
    enter(f"logs?topics={TOPIC}&q=Slow&tab=chart&stat=sum(ms)")
    dialog = open_dialog(page, "Create an alert")
    field(dialog, "Fire when").select_option(label="A value is below a threshold")
    field(dialog, "Below").fill("250.5")
    button(dialog, "Test against the past").click()
    expect(dialog).to_contain_text("The lowest value was 0")
    submit(dialog, "Create the rule")
    expect(definition(page, "Condition")).to_have_text("sum(ms) below 250.5 ms in 5 min")
    expect(field(open_dialog(page, "Edit"), "Below")).to_have_value("250.5")
    rule = admin.describe_alert("shop-slow-sum-ms-low").rule
    assert (rule.kind, rule.below) == ("below", 250.5)
    admin.delete_alert(rule.name)


def test_the_test_of_a_flapping_rule_suggests_delays_that_a_button_applies(
    page, enter, admin, secured
):
    admin.create_topics(["logs.flaps"])
    with Producer(bootstrap_servers=secured.addresses[0], token=secured.admin_token) as producer:
        for minutes in range(120, 10, -2):
            producer.send("logs.flaps", "flap", timestamp_ms=int(time.time() - minutes * 60) * 1000)
    admin.create_alert(AlertRule("flaps", ["logs.flaps"], above=0, window_ms=60_000))
    suggestion = admin.test_alert("flaps").suggestion
    enter("alerts/flaps")
    dialog = open_dialog(page, "Edit")
    expect(field(dialog, "Keep firing")).to_have_value("")
    button(dialog, "Test against the past").click()
    expect(dialog).to_contain_text("The rule flaps.")
    button(dialog, "Use these values").click()
    expect(field(dialog, "Keep firing")).to_be_visible()
    expect(field(dialog, "Keep firing")).not_to_have_value("")
    expect(dialog).not_to_contain_text("would have fired")
    button(dialog, "Cancel").click()

    button(page, "Test against the past").click()
    submit(open_dialog(page, "Use these values"), "Save the rule")
    rule = admin.describe_alert("flaps").rule
    assert (rule.for_ms, rule.keep_firing_ms) == (suggestion.for_ms, suggestion.keep_firing_ms)


def test_a_group_that_waits_for_its_delay_is_shown_as_pending(page, enter, admin):
    patient = replace(admin.describe_alert("errors").rule, name="patient", for_ms=3_000_000)
    admin.create_alert(replace(patient, destinations=()))
    enter("alerts?filter=patient")
    expect(rows(page, "rules")).to_contain_text("Pending: path=")
    expect(rows(page, "rules").locator(".alert-badges")).to_have_text("Pending")
    link(page, "patient").click()
    expect(rows(page, "pending")).to_have_count(2)
    expect(definition(page, "Fires after")).to_have_text("50 min")
    expect(heading(page, "Firing now")).to_have_count(0)


def test_the_dialog_explains_mistakes_and_does_not_replace_a_rule(page, enter, admin):
    enter("alerts")
    dialog = open_dialog(page, "Create a rule")
    unfold_options(dialog)
    expect(field(dialog, "Name")).to_have_value("errors-2")
    field(dialog, "Name").fill("fresh")
    expect(field(dialog, "Fire after")).to_have_value("1m")
    field(dialog, "Within").fill("30s")
    expect(field(dialog, "Fire after")).to_have_value("")
    field(dialog, "Fire when").select_option(label="A new pattern appears")
    mistakes = [
        ("Within", "5", "needs a duration"),
        ("Remind every", "4", "“Remind every” needs a duration"),
        ("Query", '"a', "quot"),
        ("Name", "errors", "exists"),
    ]
    for label, wrong, message in mistakes:
        right = field(dialog, label).input_value()
        field(dialog, label).fill(wrong)
        button(dialog, "Create the rule").click()
        expect(dialog.get_by_role("alert")).to_contain_text(message)
        expect(dialog.get_by_role("alert")).to_be_in_viewport()
        field(dialog, label).fill(right)
    submit(dialog, "Create the rule")
    rule = admin.describe_alert("fresh").rule
    assert (rule.kind, rule.for_ms, rule.keep_firing_ms) == ("new_pattern", 0, 0)


@pytest.mark.parametrize(
    ("label", "wrong", "action"),
    [
        ("Name", "", "Create the rule"),
        ("Labels", "alertname=reserved", "Create the rule"),
        ("Statistic", "p95(", "Test against the past"),
    ],
)
def test_a_mistake_in_a_folded_field_unfolds_it(page, enter, label, wrong, action):
    enter("alerts")
    dialog = open_dialog(page, "Create a rule")
    unfold_options(dialog)
    field(dialog, label).fill(wrong)
    dialog.get_by_text("More options").press("Enter")
    expect(field(dialog, label)).to_be_hidden()
    button(dialog, action).click()
    expect(field(dialog, label)).to_be_visible()


def test_a_rule_is_edited_muted_and_deleted(page, enter, admin):
    options = {
        "group_by": ["host"],
        "baseline_ms": 5_400_000,
        "for_ms": 1_500,
        "keep_firing_ms": 90_000,
        "remind_ms": 14_400_000,
        "labels": {"team": "a=b"},
        "description": "One\nTwo",
    }
    admin.create_alert(
        AlertRule("quiet", [TOPIC], "heart\nbeat", kind="silence", destinations=["team"], **options)
    )
    before = admin.describe_alert("quiet").rule
    enter("alerts/quiet")
    dialog = open_dialog(page, "Edit")
    expect(dialog.get_by_text("Keep firing: 90s · Remind every: 4h")).to_be_visible()
    field(dialog, "Within").fill("1m30s")
    submit(dialog, "Save the rule")
    assert admin.describe_alert("quiet").rule == replace(before, window_ms=90_000)

    field(open_dialog(page, "Mute"), "Reason").fill("planned maintenance")
    submit(dialog, "Mute the rule")
    expect(page.get_by_text(re.compile("is muted until .* Planned maintenance"))).to_be_visible()
    submit(open_dialog(page, "Unmute"), "Unmute the rule")
    assert admin.describe_alert("quiet").muted_until_ms is None

    submit(open_dialog(page, "Delete"), "Delete the rule", confirm="quiet")
    expect(heading(page, "Alerts")).to_be_visible()
    page.go_back()
    expect(heading(page, "There is no such rule")).to_be_visible()


def test_a_rule_that_cannot_be_evaluated_says_why(page, enter, secured):
    token = secured.token("leaver", ("READ", f"topic:{TOPIC}"))
    with Admin(bootstrap_servers=secured.addresses[0], token=token) as owner:
        owner.create_alert(AlertRule("orphan", [TOPIC], above=100))
    secured.add_acls(acl("leaver", "READ", f"topic:{TOPIC}", deny=True))
    enter("alerts?filter=orphan")
    expect(rows(page, "rules")).to_contain_text(TOPIC)
    expect(rows(page, "rules")).to_contain_text("Failing")


def test_an_administrator_manages_a_destination_without_seeing_its_url_again(page, enter):
    enter("alerts?tab=destinations")
    with Webhook() as chat:
        chat.status = lambda body: 200 if "text" in body else 400
        dialog = open_dialog(page, "Add a destination")
        field(dialog, "Name").fill("chat")
        field(dialog, "URL").fill(chat.url)
        submit(dialog, "Save the destination")
        button(open_dialog(page, "Test chat"), "Send a test").click()
        expect(dialog.get_by_role("alert")).to_contain_text("400; check the destination's kind")
        button(dialog, "Cancel").click()
        expect(field(open_dialog(page, "Edit chat"), "URL")).to_have_value("")
        field(dialog, "Kind").select_option(label="Slack-compatible")
        submit(dialog, "Save the destination")
        submit(open_dialog(page, "Test chat"), "Send a test")
        assert chat.accepted(text="Firing: millstream-test")
    submit(open_dialog(page, "Delete chat"), "Delete the destination", confirm="chat")
    expect(rows(page, "destinations")).to_have_count(1)


def test_an_administrator_adds_and_edits_a_webhook_with_a_template(page, enter, admin):
    enter("alerts?tab=destinations")
    with Webhook() as receiver:
        dialog = open_dialog(page, "Add a destination")
        field(dialog, "Name").fill("own")
        field(dialog, "Kind").select_option(label="Webhook with a template")
        field(dialog, "URL").fill(receiver.url)
        field(dialog, "Body").fill('{"title": "{{rule}}"}')
        field(dialog, "Headers").fill("Authorization=Bearer a=b")
        submit(dialog, "Save the destination")
        expect(field(open_dialog(page, "Edit own"), "Body")).to_have_value('{"title": "{{rule}}"}')
        expect(field(dialog, "Headers")).to_have_value("")
        field(dialog, "Body").fill('{"name": "{{rule}}"}')
        submit(dialog, "Save the destination")
        submit(open_dialog(page, "Test own"), "Send a test")
        [sent] = receiver.accepted(name="millstream-test")
    assert sent.headers["Authorization"] == "Bearer a=b"
    admin.delete_alert_destination("own")


def test_the_form_of_a_destination_has_the_fields_of_its_kind(page, enter, admin):
    enter("alerts?tab=destinations")
    dialog = open_dialog(page, "Add a destination")
    expect(field(dialog, "Kind").get_by_role("option")).to_have_count(len(DESTINATION_KINDS))
    field(dialog, "Name").fill("mail")
    field(dialog, "Kind").select_option(label="PagerDuty")
    expect(field(dialog, "Integration key")).to_be_visible()
    field(dialog, "Kind").select_option(label="E-mail")
    field(dialog, "SMTP server").fill("smtp://127.0.0.1:2525")
    field(dialog, "Recipients").fill("ann@shop.test, bob@shop.test")
    field(dialog, "Sender").fill("alerts@shop.test")
    submit(dialog, "Save the destination")
    stored = {destination.name: destination for destination in admin.list_alert_destinations()}
    admin.delete_alert_destination("mail")
    assert stored["mail"] == AlertDestination(
        "mail", "email", recipients=["ann@shop.test", "bob@shop.test"], sender="alerts@shop.test"
    )


def test_a_reader_cannot_change_destinations_or_the_rules_of_others(page, enter, secured):
    enter("alerts?tab=destinations", secured.token("reader", ("READ", f"topic:{TOPIC}")))
    expect(page.get_by_text("Only administrators can change destinations.")).to_be_visible()
    expect(rows(page, "destinations").get_by_role("button")).to_have_count(0)
    dialog = open_dialog(page, "Create a rule")
    expect(field(dialog, "team")).to_be_visible()
    expect(field(dialog, "A new destination")).to_have_count(0)
    button(dialog, "Cancel").click()
    link(page, "errors").click()
    expect(heading(page, "Firing now")).to_be_visible()
    expect(button(page, "Edit")).to_have_count(0)


def test_the_recommended_rules_are_added_once_and_can_be_edited(page, enter, admin):
    before = {alert.name for alert in admin.list_alerts()}
    enter("alerts")
    for confirmation in ("Created 5 rules.", "The recommended rules already exist."):
        dialog = open_dialog(page, "Add recommended rules")
        field(dialog, "team").check()
        submit(dialog, "Add the rules")
        expect(page.get_by_text(confirmation)).to_be_visible()
    added = [alert.rule for alert in admin.list_alerts() if alert.name not in before]
    for rule in added:
        assert rule.destinations == ("team",)
        page.goto(f"/#/alerts/{rule.name}")
        expect(heading(page, rule.name)).to_be_visible()
        expect(button(page, "Test against the past")).to_have_count(0)
        dialog = open_dialog(page, "Edit")
        field(dialog, "team").uncheck()
        submit(dialog, "Save the rule")
        assert admin.describe_alert(rule.name).rule == replace(rule, destinations=())
        admin.delete_alert(rule.name)


def test_a_rule_on_lag_is_created_in_the_form_and_leads_to_its_group(page, enter, admin, secured):
    client = {"bootstrap_servers": secured.addresses[0], "token": secured.admin_token}
    options = {"auto_offset_reset": "earliest", "enable_auto_commit": False}
    with Consumer(TOPIC, group_id="shop_billing/1", **options, **client) as consumer:
        consumer.poll(30)
        consumer.commit()
    enter("alerts")
    dialog = open_dialog(page, "Create a rule")
    field(dialog, "Fire when").select_option(label="Retention will delete unread records")
    expect(field(dialog, "Within")).to_have_value("6h")
    field(dialog, "Fire when").select_option(label="A record waits too long")
    field(dialog, "Groups").fill("shop*")
    field(dialog, "Longer than").fill("1s")
    submit(dialog, "Create the rule")
    expected = AlertRule("shop-lag", kind="lag", window_ms=1000, group_ids=["shop*"])
    assert admin.describe_alert("shop-lag").rule == expected
    expect(rows(page, "groups")).to_contain_text(f"behind at offset 1 in partition 0 of {TOPIC}")
    link(rows(page, "events"), "Show the group").click()
    expect(heading(page, "shop_billing/1")).to_be_visible()
    admin.delete_alert("shop-lag")
