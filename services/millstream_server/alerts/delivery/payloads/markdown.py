"""Marks log text as code, in the Markdown that Slack, Mattermost, Rocket.Chat and Discord share.

A code block disables markup and the mentions that are written with ``@``. Two things need more:

- Three backticks end a block. Slack and Discord have neither an escape nor a longer fence.
- Slack acts on control sequences such as ``<!channel>`` even in code. Its escape is ``&lt;``, which
  other programs display as it is, so for an unknown reader only these sequences are escaped.
"""

import re

from millstream_server.alerts.delivery.payloads.notification import Notification
from millstream_server.alerts.delivery.payloads.text import subjects, title

# A mention, a link with a label that hides its target, or an escape that Slack would decode.
_SLACK_CONTROL = re.compile(r"<(?=[!@#]|[^<>|]*\|[^>]*>)|&(?=amp;|lt;|gt;)")
_SLACK_ESCAPES = {"<": "&lt;", "&": "&amp;"}
# The notation of patterns is neither: "A @ f < B @ g", "<*>", and a route's "<int:id>".
_MENTION_OR_LINK = re.compile(
    r"@(?! )|<(?! [^|]*$|\*>|(?:int|str|slug|uuid|path):\w+>)|\]\(|://|```"
)
_UNSAFE_IN_HEADLINE = re.compile(r"[`@]|<[!#]")


def code_block(text: str) -> str:
    """Return a code block. A line break divides each run of backticks that would end it."""
    return "```\n" + re.sub("``(?=`)", "``\n", text) + "\n```"


def without_slack_controls(text: str) -> str:
    """Escape only those characters on which Slack would act."""
    return _SLACK_CONTROL.sub(lambda found: _SLACK_ESCAPES[found[0]], text)


def forwardable_block(text: str) -> str:
    """Return a code block for a receiver that may forward it to any chat, unescaped."""
    return code_block(without_slack_controls(text))


def forwardable(sentence: str) -> str:
    """Like ``forwardable_block``, but leave a sentence without a mention or link as it is."""
    return forwardable_block(sentence) if _MENTION_OR_LINK.search(sentence) else sentence


def headline_with_code(notification: Notification, forbidden: str = "") -> str:
    """Return the title, and the subject as inline code. Services differ in whether they find
    mentions in inline code, so a text that could have one appears only in the block below. So does
    a text with one of the ``forbidden`` characters."""
    for subject in subjects(notification):
        if not _UNSAFE_IN_HEADLINE.search(subject) and set(forbidden).isdisjoint(subject):
            return f"{title(notification)} (`{subject}`)"
    return title(notification)
