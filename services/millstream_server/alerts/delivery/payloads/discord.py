"""The request for a webhook of a Discord channel.

Source: "Execute Webhook" in https://discord.com/developers/docs/resources/webhook. The content can
have 2,000 characters, an embed's description 4,096, and a whole embed 6,000. A response with status
429 has a Retry-After header. Discord publishes no rate; users report five requests in two seconds.
"""

import re

import msgspec

from millstream_server.alerts.delivery.payloads import markdown, text
from millstream_server.alerts.delivery.payloads.links import is_valid_for_discord
from millstream_server.alerts.delivery.payloads.notification import (
    Destination,
    HttpPost,
    Notification,
)
from millstream_server.alerts.delivery.payloads.urls import with_parameter

_COLORS = {"firing": 0xD1242F, "resolved": 0x1A7F37}
_DESCRIPTION_LENGTH_MAX = 4096
_LINK_LENGTH_MAX = 2000
_PUNCTUATION = re.compile(r"[!-/:-@\[-`{-~]")


def request(destination: Destination, notification: Notification) -> HttpPost:
    """Return the request. Without ``wait``, Discord reports no error for a lost message."""
    has_title_link = is_valid_for_discord(notification.link)

    def render(length_max: int) -> str:
        report = _literal(text.report(notification, length_max))
        link = "" if has_title_link else link_line(notification)
        return "\n".join(filter(None, (report, text.description(notification, length_max), link)))

    embed = {
        "description": text.fitted(render, fits_embed),
        "color": _COLORS[notification.status],
        "timestamp": text.iso_time(notification.at_ms),
        "footer": {"text": f"Millstream notification {notification.id}"},
    }
    if has_title_link:
        embed |= {"title": text.LINK_TITLE, "url": notification.link}
    message = {
        "content": markdown.headline_with_code(notification),
        "embeds": [embed],
        "allowed_mentions": {"parse": []},
    }
    url = with_parameter(destination.url, "wait", "true")
    return HttpPost(url=url, body=msgspec.json.encode(message))


def fits_embed(description: str) -> bool:
    """Count UTF-16 code units, which is the strictest meaning of "characters"."""
    return len(description.encode("utf-16-le")) // 2 <= _DESCRIPTION_LENGTH_MAX


def link_line(notification: Notification) -> str:
    """Return a line of text for a link that a title cannot have, unless the link is too long."""
    link = notification.link
    return f"{text.LINK_TITLE}: {link}" if 0 < len(link) <= _LINK_LENGTH_MAX else ""


def _literal(report: str) -> str:
    """A code block cannot contain three backticks. Outside of one, a backslash escapes anything."""
    if "```" in report:
        return _PUNCTUATION.sub(r"\\\g<0>", report)
    return markdown.code_block(report)
