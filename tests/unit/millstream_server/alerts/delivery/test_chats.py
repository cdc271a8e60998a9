"""Chat services show log text exactly, act on none of it, and accept the size of any message."""

import html
import json
import re
from random import Random

import pytest
from markdown_it import MarkdownIt

from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS
from millstream_server.alerts.delivery.payloads.notification import Destination
from tests.fakes.notifications import TIME_MS, notification

SLACK = "https://hooks.slack.com/services/s3cret"
CHATS = ["slack", "teams", "google_chat", "discord"]
ORDINARY = "to=<ann@example.com>  203.0.113.7 https://a.invalid/?b=1&c=2 `ls` a->b *_[x](y)_* :ok:"
PARTS = [*"<>|&@#*_`\\ \na", "```", "<!here>", "<users/all>", "&lt;", "{{DATE(", "[a](b)", "<b>"]


def request(kind, sent, url="https://hooks.invalid/a?b=%3D"):
    destination = Destination(name="team", kind=kind, url=url)
    return DESTINATION_KINDS[kind].build_request(destination, [sent], TIME_MS)


def message(kind, sent, *url):
    return json.loads(request(kind, sent, *url).body)


def in_block(markdown):
    """Return the text of the only code block. Every service must find the same end."""
    (token,) = MarkdownIt().parse(markdown)
    assert (token.type, markdown.count("```")) == ("fence", 2)
    return token.content


def shown(kind, sent):
    """Return what the service displays of the report."""
    if kind == "slack":
        text = message(kind, sent, SLACK)["attachments"][0]["text"]
        assert "<" not in text
        return html.unescape(in_block(text)).replace("``\n`", "```").replace("``\n`", "```")
    if kind == "alertmanager":
        text = message(kind, sent)[0]["annotations"]["description"]
        assert not re.search(r"<[!@#]|<[^<>]*\|[^<>]*>", text)
        return html.unescape(in_block(text)).replace("``\n`", "```").replace("``\n`", "```")
    if kind == "discord":
        text = message(kind, sent)["embeds"][0]["description"]
        if text.startswith("```"):
            return in_block(text)
        assert not re.search(r"[`*_<@\[:]", re.sub(r"\\.", "", text))
        return re.sub(r"\\(.)", r"\1", text)
    if kind == "google_chat":
        widgets = message(kind, sent)["cardsV2"][0]["card"]["sections"][0]["widgets"]
        text = widgets[0]["textParagraph"]["text"].replace("<br>", "\n")
        assert "<" not in text
        return html.unescape(text)
    blocks = message(kind, sent)["attachments"][0]["content"]["body"]
    runs = [run["text"] for block in blocks for run in block["inlines"]]
    assert not any("{{DATE(" in run for run in runs)
    return "".join(runs)


@pytest.mark.parametrize("kind", [*CHATS, "alertmanager"])
def test_any_line_is_displayed_exactly_and_as_plain_text(kind):
    rng = Random(1)
    for line in [ORDINARY, *("".join(rng.choices(PARTS, k=8)) + "." for _ in range(300))]:
        assert f"Sample: {line}".replace("\n", "\n  ") in shown(kind, notification(line=line))


def test_the_imitators_of_slack_get_escapes_only_where_slack_would_act():
    sent = notification(line=f"{ORDINARY} <!channel> <https://a.invalid|b>")
    text = in_block(message("slack", sent)["attachments"][0]["text"])
    assert f"{ORDINARY} &lt;!channel> &lt;https://a.invalid|b>" in text


def test_slack_links_the_url_of_a_runbook_and_no_other():
    body = message("slack", notification(description="See https://a.invalid/b?c&d."), SLACK)
    assert body["attachments"][0]["text"].endswith("See <https://a.invalid/b?c&amp;d>.")
    assert body["parse"] == "none"


@pytest.mark.parametrize("kind", ["slack", "google_chat", "discord"])
def test_a_headline_names_the_group_unless_it_could_be_a_mention(kind):
    def headline(value):
        body = message(kind, notification(group={"a": value}))
        return body.get("text") or body["content"]

    assert headline("web.prod") == "Firing: errors (`web.prod`)"
    mentions = ["@everyone", "a` @all", "<!here>", *(["<users/all>"] * (kind == "google_chat"))]
    assert {headline(value) for value in mentions} == {"Firing: errors"}


@pytest.mark.parametrize("kind", CHATS)
def test_a_reminder_says_that_the_alert_is_still_firing(kind):
    assert b"Still firing: errors" in request(kind, notification(is_reminder=True)).body


@pytest.mark.parametrize("unit", ["\0", "&", "🔥", "```", "\n", "{{DATE("], ids=ascii)
@pytest.mark.parametrize("link_length", [1900, 3900, 20_000])
def test_long_texts_fit_each_service_and_keep_their_end(unit, link_length):
    text = unit * 9000 + "Error"
    texts = {"summary": text, "pattern": text, "description": text}
    link = "http://logs/" + "a" * link_length
    sent = notification("r" * 100, samples=notification(line=text).samples * 9, link=link, **texts)
    descriptions = (
        message("discord", sent)["embeds"][0]["description"],
        message("slack", sent)["attachments"][0]["text"],
    )
    for description in descriptions:
        assert len(description.encode("utf-16-le")) <= 2 * 4096
        assert description.count("Error") == 6
    assert len(request("teams", sent).body.decode().encode("utf-16-le")) <= 28 * 1024
    assert len(request("google_chat", sent).body) <= 32_000


@pytest.mark.parametrize("link", ["http://logs:9092/#/logs", "http://[::1]/#/logs"])
def test_a_link_that_discord_rejects_in_a_title_is_in_the_text(link):
    sent = notification(link=link)
    (embed,) = message("discord", sent)["embeds"]
    (attachment,) = message("slack", sent)["attachments"]
    assert "url" not in embed
    assert "title_link" not in attachment
    assert embed["description"].endswith(link)
    assert attachment["text"].endswith(link)
    assert message("slack", sent, SLACK)["attachments"][0]["title_link"] == link


def test_discord_confirms_a_message_and_mentions_nobody():
    sent = request("discord", notification())
    assert sent.url == "https://hooks.invalid/a?b=%3D&wait=true"
    assert json.loads(sent.body)["allowed_mentions"] == {"parse": []}


def test_teams_gets_an_adaptive_card_with_the_link():
    body = message("teams", notification())
    (attachment,) = body["attachments"]
    assert (body["type"], attachment["content"]["type"]) == ("message", "AdaptiveCard")
    assert attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
    assert attachment["content"]["actions"][0]["url"] == notification().link


def test_a_resolution_in_google_chat_replies_to_its_own_firing():
    changes = {}, {"status": "resolved"}, {"started_ms": 1}, {"is_reminder": True}
    firing, resolution, later, reminder = (
        message("google_chat", notification(**each)) for each in changes
    )
    assert set(firing) == {"text", "cardsV2", "thread"}
    assert firing["thread"] == resolution["thread"] != later["thread"]
    assert "thread" not in reminder
    assert request("google_chat", notification()).url.endswith(
        "=REPLY_MESSAGE_FALLBACK_TO_NEW_THREAD"
    )
