"""The request for Slack's incoming webhooks, and for the services that imitate them.

It uses an attachment, because Mattermost, Rocket.Chat and Discord do not display Slack's blocks.
Discord has the lowest limits. Source: https://api.slack.com/docs/message-formatting
"""

import html
import re
from urllib.parse import urlsplit

import msgspec

from millstream_server.alerts.delivery.payloads import discord, markdown, text
from millstream_server.alerts.delivery.payloads.links import is_valid_for_discord
from millstream_server.alerts.delivery.payloads.notification import (
    Destination,
    HttpPost,
    Notification,
)

_COLORS = {"firing": "#d1242f", "resolved": "#1a7f37"}
_SLACK_HOSTS = ("hooks.slack.com", "hooks.slack-gov.com")
_URL = re.compile(r"https?://[^\s<>|]*[\w/=]")


def request(destination: Destination, notification: Notification) -> HttpPost:
    """Return the request. Only Slack itself decodes its escapes in a code block."""
    is_slack = urlsplit(destination.url).hostname in _SLACK_HOSTS
    return HttpPost(url=destination.url, body=body(notification, is_slack=is_slack))


def body(notification: Notification, *, is_slack: bool = False) -> bytes:
    """Return a message whose log text is code."""
    escape = _escaped_for_slack if is_slack else markdown.without_slack_controls
    has_title_link = is_slack or is_valid_for_discord(notification.link)

    def render(length_max: int) -> str:
        block = markdown.code_block(escape(text.report(notification, length_max)))
        description = escape(text.description(notification, length_max))
        if is_slack:  # automatic links are off, but the URL of a runbook should be a link
            description = _URL.sub(r"<\g<0>>", description)
        link = "" if has_title_link else discord.link_line(notification)
        return "\n".join(filter(None, (block, description, link)))

    headline = escape(markdown.headline_with_code(notification))
    attachment = {
        "fallback": headline.replace("`", ""),
        "color": _COLORS[notification.status],
        "text": text.fitted(render, discord.fits_embed),
        "mrkdwn_in": ["text"],
        "footer": f"Millstream notification {notification.id}",
    }
    if notification.link and has_title_link:
        attachment |= {"title": text.LINK_TITLE, "title_link": notification.link}
    return msgspec.json.encode(
        {
            "text": headline,
            "attachments": [attachment],
            "parse": "none",
            "unfurl_links": False,
            "unfurl_media": False,
        }
    )


def _escaped_for_slack(plain: str) -> str:
    return html.escape(plain, quote=False)
