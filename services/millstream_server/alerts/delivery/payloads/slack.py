"""The body for Slack's incoming webhooks.

It uses an attachment, because Mattermost, Rocket.Chat and Discord do not display Slack's blocks.
"""

import html

import msgspec

from millstream_server.alerts.delivery.payloads.notification import Notification
from millstream_server.alerts.delivery.payloads.text import details, inert, shortened

_COLORS = {"firing": "#d1242f", "resolved": "#1a7f37"}
_DESCRIPTION_LENGTH_MAX = 1000
_GROUP_LENGTH_MAX = 100


def body(notification: Notification) -> bytes:
    """Log text is inert, and also marked as code, where a user's bare name is no mention."""
    subject = " cannot be evaluated" if notification.kind == "error" else ""
    headline = f"{notification.status.capitalize()}: {inert(notification.rule)}{subject}"
    # The rule's author wrote the description, so the URL of a runbook stays a link.
    description = html.escape(notification.description, quote=False).replace("`", "'")
    block = ["```", inert(notification.summary), *details(notification), "```"]
    group = notification.pattern or ", ".join(notification.group.values())
    if group:
        headline += f" (`{inert(shortened(group, _GROUP_LENGTH_MAX))}`)"
    attachment = {
        "fallback": headline.replace("`", ""),
        "color": _COLORS[notification.status],
        "text": "\n".join([*block, shortened(description, _DESCRIPTION_LENGTH_MAX)]).strip(),
        "mrkdwn_in": ["text"],
        "footer": f"Millstream notification {notification.id}",
    }
    if notification.link:
        attachment |= {"title": "Open in the console", "title_link": notification.link}
    return msgspec.json.encode(
        {
            "text": headline,
            "attachments": [attachment],
            "unfurl_links": False,
            "unfurl_media": False,
        }
    )
