"""The request for the trigger "When a Teams webhook request is received" of a Teams workflow.

The workflow responds with 202 before it posts the card, so it reports no invalid card. A message
can have 28 KB, and more than four requests in a second are throttled. Sources:

- https://learn.microsoft.com/microsoftteams/platform/webhooks-and-connectors/how-to/add-incoming-webhook
- https://learn.microsoft.com/adaptive-cards/authoring-cards/text-features
"""

import re

import msgspec

from millstream_server.alerts.delivery.payloads import text
from millstream_server.alerts.delivery.payloads.notification import (
    Destination,
    HttpPost,
    Notification,
)

_BYTES_MAX = 28_000
_LINK_LENGTH_MAX = 4000
_COLORS = {"firing": "Attention", "resolved": "Good"}


def request(destination: Destination, notification: Notification) -> HttpPost:
    """Return a message with one Adaptive Card."""
    body = text.fitted(lambda length_max: _body(notification, length_max), _fits)
    return HttpPost(url=destination.url, body=body)


def _fits(body: bytes) -> bool:
    """Teams measures a message in UTF-16, in which ASCII has twice its size."""
    return max(len(body), len(body.decode().encode("utf-16-le"))) <= _BYTES_MAX


def _body(notification: Notification, length_max: int) -> bytes:
    color = _COLORS[notification.status]
    elements = [
        _literal(text.headline(notification), weight="Bolder", size="Medium", color=color),
        _literal(text.excerpt(notification.summary, length_max)),
        *(_literal(line, fontType="Monospace") for line in text.details(notification, length_max)),
    ]
    if description := text.description(notification, length_max):
        elements.append({"type": "TextBlock", "text": description, "wrap": True})
    footer = f"Millstream notification {notification.id}"
    elements.append(_literal(footer, size="Small", isSubtle=True))
    card = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.4",
        "msteams": {"width": "Full"},
        "body": elements,
    }
    if 0 < len(notification.link) <= _LINK_LENGTH_MAX:
        action = {"type": "Action.OpenUrl", "title": text.LINK_TITLE, "url": notification.link}
        card["actions"] = [action]
    attachment = {
        "contentType": "application/vnd.microsoft.card.adaptive",
        "contentUrl": None,
        "content": card,
    }
    return msgspec.json.encode({"type": "message", "attachments": [attachment]})


def _literal(plain: str, **style: object) -> dict[str, object]:
    """Unlike a TextBlock, a TextRun has no Markdown. It does evaluate ``{{DATE(...)}}`` and
    ``{{TIME(...)}}``, so these are divided among two runs."""
    parts = re.split(r"(?<=\{\{)(?=DATE\(|TIME\()", plain)
    runs = [{"type": "TextRun", "text": part, **style} for part in parts]
    return {"type": "RichTextBlock", "inlines": runs}
