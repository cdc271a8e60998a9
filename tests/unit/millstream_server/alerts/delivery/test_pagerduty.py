"""The events for PagerDuty. These tests send nothing."""

import json

import pytest

from millstream_server.alerts.delivery.payloads import pagerduty
from millstream_server.alerts.delivery.payloads.notification import Destination
from tests.fakes.notifications import notification

KEY = "R" + "0a" * 15 + "Z"


def request(address=KEY, **changes):
    destination = Destination(name="pager", kind="pagerduty", url=address)
    pagerduty.check(destination)
    return pagerduty.request(destination, notification(**changes))


def event(**changes):
    return json.loads(request(**changes).body)


def test_a_resolution_has_the_key_of_its_trigger_and_another_group_has_not():
    trigger = event(group={"host": "web.prod"})
    resolution = event(group={"host": "web.prod"}, status="resolved")
    assert trigger["event_action"] == "trigger"
    assert trigger["payload"]["summary"] == "Firing: errors (web.prod): 14 lines in 5m, above 10"
    assert trigger["payload"]["custom_details"]["samples"][0]["line"] == "Checkout failed"
    assert resolution == {
        "routing_key": KEY,
        "dedup_key": trigger["dedup_key"],
        "event_action": "resolve",
    }
    assert event()["dedup_key"] != trigger["dedup_key"]


@pytest.mark.parametrize(
    ("label", "severity"),
    [("Critical", "critical"), ("warn", "warning"), ("info", "info"), ("sev1", "error")],
)
def test_the_label_severity_becomes_one_that_pagerduty_accepts(label, severity):
    assert event(labels={"severity": label})["payload"]["severity"] == severity


def test_a_long_summary_is_truncated():
    assert len(event(summary="🔥" * 5000)["payload"]["summary"].encode()) <= 1024


@pytest.mark.parametrize(
    ("address", "url"),
    [
        (KEY, "https://events.pagerduty.com/v2/enqueue"),
        (f"https://{KEY}@eu.invalid", "https://eu.invalid/v2/enqueue"),
        (f"http://{KEY}@proxy.invalid:81/pd", "http://proxy.invalid:81/pd"),
    ],
)
def test_the_key_is_in_the_body_and_not_in_the_url(address, url):
    sent = request(address)
    assert (sent.url, json.loads(sent.body)["routing_key"]) == (url, KEY)
