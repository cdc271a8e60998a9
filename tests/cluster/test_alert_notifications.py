"""Alerts reach a webhook and a real Alertmanager, also when the evaluating node fails."""

import asyncio
from urllib.parse import unquote

import pytest

from millstream import AlertDestination, AlertRule
from millstream_server.alerts.delivery import sender
from millstream_server.alerts.delivery.group_timers import GroupTimers
from millstream_server.alerts.delivery.payloads.notification import Destination
from tests.cluster.alerting import TOPIC, alerting_cluster
from tests.fakes.mail_server import mail_server
from tests.waiting import LIMIT_S, until, wait_until

pytestmark = pytest.mark.slow

CONSOLE = "https://console.invalid"


@pytest.fixture(scope="module")
def alerting(tmp_path_factory):
    config = {"alerts.interval.ms": 1000, "console.url": CONSOLE, "log.level": "debug"}
    with alerting_cluster(tmp_path_factory.mktemp("alerts"), config) as alerting:
        yield alerting


def test_an_alert_fires_with_its_lines_and_resolves(alerting):
    alerting.cause("shop", "firing", "Ask <!channel> at https://other.invalid")
    direct, forwarded = alerting.wait_for("shop", "firing")
    (alert,) = forwarded.body["alerts"]
    assert direct.body["count"] == 1
    assert "Ask <!channel> at https://other.invalid" in direct.body["samples"][0]["line"]
    assert direct.body["link"].startswith(f"{CONSOLE}/#/logs?topics={TOPIC}&")
    assert "&q=service===shop&" in unquote(direct.body["link"])
    assert alert["generatorURL"] == direct.body["link"]
    assert alert["annotations"]["notification_id"] == direct.body["id"]
    assert "Ask &lt;!channel> at https://other.invalid" in alert["annotations"]["description"]

    alerting.cause("shop", "resolved")
    resolution, forwarded = alerting.wait_for("shop", "resolved")
    assert resolution.body["alert_id"] == direct.body["alert_id"]
    assert forwarded.body["alerts"][0]["fingerprint"] == alert["fingerprint"]


async def test_the_timers_of_a_real_alertmanager_are_read(alerting, monkeypatch):
    monkeypatch.setattr(sender, "_STATUS_TIMEOUT_S", LIMIT_S)
    destination = Destination(name="pager", kind="alertmanager", url=alerting.alertmanager.url)
    assert await sender.NotificationSender("").read_timers(destination) == GroupTimers(0, 100)


async def test_an_e_mail_reports_a_firing_and_another_its_resolution(alerting):
    rule = AlertRule("mailed", [TOPIC], "mailed", above=0, destinations=["mail"])
    addresses = {"recipients": ["ann@example.com"], "sender": "alerts@example.com"}
    async with mail_server() as mailbox:
        mail = AlertDestination("mail", "email", f"smtp://127.0.0.1:{mailbox.port}", **addresses)
        await asyncio.to_thread(alerting.admin.apply_alerts, [rule], [mail])
        await asyncio.to_thread(alerting.producer.send, TOPIC, "mailed from 203.0.113.7")
        await until(lambda: mailbox.mails)
        await asyncio.to_thread(alerting.admin.delete_alert, rule.name)
        await until(lambda: len(mailbox.mails) > 1)
    firing, resolution = (received.message for received in mailbox.mails)
    assert "Sample: mailed from 203.0.113.7" in firing.get_content()
    assert resolution["Subject"] == "Resolved: mailed"
    assert resolution["In-Reply-To"] == firing["Message-ID"]


@pytest.mark.full
def test_alertmanager_accepts_any_field_as_a_label_and_deleting_the_rule_resolves(alerting):
    fields = ["http.route", "alertname", "5xx"]
    alerting.create(
        AlertRule("odd", [TOPIC], "odd", above=0, group_by=fields, destinations=["pager"])
    )
    alerting.producer.send(TOPIC, rb'{"http.route": "@all\u0000", "alertname": "odd one"}')
    labels = {"alertname": "odd", "http_route": r"＠all\x00", "field_alertname": "odd one"}
    wait_until(lambda: alerting.alertmanager.forwarded("firing", **labels))
    alerting.admin.delete_alert("odd")
    wait_until(lambda: alerting.alertmanager.forwarded("resolved", **labels))
    assert alerting.admin.test_alert_destination("pager") is None
    wait_until(lambda: alerting.alertmanager.forwarded("firing", alertname="millstream-test"))


@pytest.mark.full
@pytest.mark.parametrize("fault", ["killed", "frozen"])
def test_no_transition_is_missed_when_the_evaluating_node_fails(alerting, fault):
    ending, pending, starting, brief = (
        f"{fault}-{name}" for name in ("ending", "pending", "starting", "brief")
    )
    webhook, admin = alerting.webhook, alerting.admin
    evaluator = alerting.place_evaluator(leads_everything=True)
    # This rule's window passes before the failover is complete.
    alerting.create(
        AlertRule(brief, [TOPIC], starting, above=0, window_ms=1000, destinations=["hook"])
    )
    webhook.status = lambda body: 503 if body["group"] == {"service": pending} else 200
    alerting.cause(pending, "firing")
    alerting.cause(ending, "firing")
    alerting.wait_for(ending, "firing")
    wait_until(lambda: "status is 503" in str(admin.describe_health()), "a finding", 0.2)

    with alerting.outage(evaluator, fault):
        webhook.status = 200
        alerting.cause(starting, "firing")
        alerting.cause(ending, "resolved")
        retried, _ = alerting.wait_for(pending, "firing")
        alerting.wait_for(starting, "firing")
        alerting.wait_for(ending, "resolved")
        wait_until(lambda: webhook.accepted(rule=brief, status="resolved"), "the brief alert")
        assert webhook.accepted(rule=brief, status="firing")
        assert not alerting.alertmanager.forwarded("resolved", service=pending)
        alerting.cause(pending, "resolved")
        alerting.wait_for(pending, "resolved")

    # After its return, the node must not send the firing that it still had to retry.
    alerting.cause(starting, "resolved")
    alerting.wait_for(starting, "resolved")
    bodies = [request.body for request in webhook.requests]
    assert sum(body["id"] == retried.body["id"] for body in bodies) > 1
    for service in (ending, pending, starting):
        own = [body for body in bodies if body["group"] == {"service": service}]
        assert (len({body["id"] for body in own}), own[-1]["status"]) == (2, "resolved")
    wait_until(lambda: "status is 503" not in str(admin.describe_health()), "no finding", 0.2)
    for node in alerting.cluster.plan.nodes:
        assert "s3cret" not in node.log_path.read_text()
