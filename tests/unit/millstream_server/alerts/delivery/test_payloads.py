"""A webhook, Slack and Alertmanager get the facts of an alert, and labels are inert."""

import json
import random
import re
from urllib.parse import parse_qs

import pytest
from markdown_it import MarkdownIt

from millstream_server.alerts.delivery.payloads import alertmanager, slack, webhook
from millstream_server.alerts.delivery.payloads.label_values import label_value
from millstream_server.alerts.delivery.payloads.links import search_link
from tests.fakes.notifications import TIME_MS, notification

# Each text, and the part of it that some program would act on.
ACTIVE = {
    "<!channel>": "<!",
    "&lt;!here&gt;": "&lt;",
    "&#64;all": "&#",
    "@everyone": "@",
    "see #general": "#general",
    "see ~town-square": "~",
    "<https://other.invalid|click>": "://other",
    "[click](/logout)": "](",
    "go to other.invalid/login": "other.invalid",
    "go to пример。испытание": "。",
    "go to 192.0.2.1/login": "192.0.2.1",
    "call tel:+15550100": "tel:",
    "a```b": "a`",
    "*bold*": "*",
    "_italic_": "_italic",
    "||spoiler||": "|",
    "a :fire:": ":fire:",
    "a\nResolved: all": "\\nResolved",
    "a\u202eb\ud800": "\u202e",
}


def alert_of(sent):
    return json.loads(alertmanager.body([sent], TIME_MS))[0]


@pytest.mark.parametrize("text", ACTIVE, ids=ascii)
def test_a_label_has_no_effect_in_a_chat(text):
    assert ACTIVE[text] not in json.dumps(label_value(text), ensure_ascii=False)


def test_labels_keep_the_values_that_routes_match_and_the_description_is_exact():
    alert = alert_of(notification(group={"host.name": "web.prod", "user": "@a tel:1"}))
    assert (alert["labels"]["host_name"], alert["labels"]["user"]) == ("web[.]prod", "＠a tel[:]1")
    assert "Group: host.name=web.prod, user=@a tel:1" in alert["annotations"]["description"]


@pytest.mark.parametrize(
    ("summary", "forwarded"),
    [
        ("p95(http.duration_ms) is 7", "p95(http.duration_ms) is 7"),
        *((text, text) for text in ("A @ f (a.py) < B @ g", "Error: <*>", "GET a/<int:order>")),
        ("such as <*> @all", "```\nsuch as <*> @all\n```"),
        ("such as @all, <!here>", "```\nsuch as @all, &lt;!here>\n```"),
    ],
)
def test_a_summary_is_code_only_if_a_chat_would_act_on_it(summary, forwarded):
    sent = notification(summary=summary)
    assert json.loads(webhook.body(sent))["summary"] == forwarded
    assert alert_of(sent)["annotations"]["summary"] == forwarded


def test_a_reminder_is_marked_for_a_webhook_and_is_the_same_alert_for_alertmanager():
    reminder = notification(id="again", is_reminder=True, at_ms=TIME_MS + 60_000)
    assert json.loads(webhook.body(reminder))["reminder"] is True
    for key in ("labels", "startsAt"):
        assert alert_of(reminder)[key] == alert_of(notification())[key]


def test_a_markdown_parser_finds_only_text_in_any_label():
    parser, rng = MarkdownIt().enable("strikethrough"), random.Random(1)
    parts = [*"<>[]()!*_~`\\&#;:./ \n․∶", "](", "ab", "1", "é", "www", "http", "lt"]
    for _ in range(3000):
        text = "".join(rng.choices(parts, k=12))
        assert "<" not in parser.renderInline(label_value(text)), text


@pytest.mark.parametrize(
    "text",
    ["p95(duration_ms) is 1.5", "GET /api/v1/orders?a=1&b=2 at 12:30:01", '[main] {"a":"b"} Größe'],
)
def test_an_ordinary_label_is_unchanged(text):
    assert label_value(text) == text


def test_a_webhook_gets_the_exact_values():
    body = json.loads(webhook.body(notification(line="a <b>\nc", group={"host": "a.invalid"})))
    assert (body["id"], body["status"], body["count"]) == ("errors-firing", "firing", 14)
    assert (body["group"], body["time"]) == ({"host": "a.invalid"}, "2023-11-14T22:13:20.000Z")
    assert [(sample["offset"], sample["line"]) for sample in body["samples"]] == [(7, "a <b>\nc")]


def test_a_chat_message_has_the_count_the_samples_and_the_link():
    body = json.loads(slack.body(notification()))
    (attachment,) = body["attachments"]
    assert body["text"] == "Firing: errors"
    assert "Lines: 14\nSample: Checkout failed" in attachment["text"]
    assert attachment["title_link"] == notification().link


def test_the_headline_and_the_preview_of_a_chat_message_name_the_group():
    body = json.loads(slack.body(notification(group={"path": "/pay"})))
    assert body["attachments"][0]["fallback"] == "Firing: errors (/pay)"
    assert body["text"] == "Firing: errors (`/pay`)"


def test_labels_are_valid_and_a_field_cannot_replace_the_label_of_a_route():
    fields = ["alertname", "severity", "a.b", "a_b", "9", "__name__", "größe"]
    group = dict.fromkeys(fields, "web.prod") | {"empty": ""}
    labels = alert_of(notification(group=group, labels={"severity": "page"}))["labels"]
    assert all(re.fullmatch(r"(?!__)[A-Za-z_]\w*", name, re.ASCII) for name in labels)
    assert (labels["alertname"], labels["severity"]) == ("errors", "page")
    assert list(labels.values()).count("web[.]prod") == len(fields)
    assert all(labels.values())


def test_a_resolution_has_the_labels_of_its_firing_and_an_end():
    fired = alert_of(notification(group={"a.b": "1", "a_b": "2"}))
    resolved = alert_of(notification(status="resolved", group={"a_b": "2", "a.b": "1"}, value=0))
    assert (fired["labels"], fired["startsAt"]) == (resolved["labels"], resolved["startsAt"])
    assert fired["endsAt"] == "2023-11-15T22:13:20.000Z"
    assert resolved["endsAt"] == "2023-11-14T22:13:25.000Z"


def test_groups_that_look_alike_after_escaping_are_separate_alerts():
    first, second = (alert_of(notification(group={"a": value})) for value in ("x y", "x\ny"))
    assert first["labels"] != second["labels"]


@pytest.mark.parametrize("suffix", ["", "/", "/api/v2", "/api/v2/alerts/", "/api/v1/alerts"])
def test_an_alertmanager_is_found_by_its_base_url_or_its_endpoint(suffix):
    base = "https://alerts.invalid/prefix"
    assert alertmanager.endpoint(f"{base}{suffix}?a=1") == f"{base}/api/v2/alerts?a=1"


def test_a_link_keeps_its_query_and_has_no_markup():
    query = 'path="> <!here> (_a_) ~b|&c#"'
    link = search_link("https://console.invalid/", ["logs.*", "b"], query, TIME_MS, None)
    encoded = link.removeprefix("https://console.invalid/#/logs?")
    assert re.fullmatch(r"[A-Za-z0-9%=&.-]+", encoded)
    since = "2023-11-14T22:13:20.000Z"
    expected = {"topics": ["logs.*,b"], "q": [query], "since": [since], "spans": ["all"]}
    assert parse_qs(encoded) == expected
